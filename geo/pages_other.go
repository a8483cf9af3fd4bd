//go:build !linux

package geo

func useHugePages([]byte) {}
