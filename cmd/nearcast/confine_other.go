//go:build !linux

package main

import "errors"

// confine only works on Linux. On other systems, a node keeps its user and rights.
func confine(name string, _ []string, _ string, _ rights, _ bool) error {
	if name != "" {
		return errors.New("user: only on Linux a node becomes another user")
	}
	return nil
}

func becomeOwner(int) error { return nil }

func dropCapabilities(rights) error { return nil }
