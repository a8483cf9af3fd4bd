// Package valid has what all parts of the configuration need to check their values.
package valid

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"strconv"
)

// A Reporter takes one problem of a configuration: the path of the key, its value, and what is accepted.
type Reporter = func(key string, value any, accepted string)

// Within reports a value that is not from least to most.
func Within[T cmp.Ordered](key string, value, least, most T, report Reporter) {
	if value < least || value > most {
		report(key, value, fmt.Sprintf("%v to %v", least, most))
	}
}

// HostPort says whether s is "host:port" with a port from least on. Port 0 is any that is free.
func HostPort(s string, least uint64) bool {
	_, port, err := net.SplitHostPort(s)
	if err != nil {
		return false
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n >= least
}

// File reports the error of reading a file, if err is not nil. content says what the file must have.
func File(key, path, content string, err error, report Reporter) {
	if cause, ok := errors.AsType[*fs.PathError](err); ok {
		report(key, path+": "+cause.Err.Error(), "a file that this node can read, with "+content)
	} else if err != nil {
		report(key, path, content+": "+err.Error())
	}
}
