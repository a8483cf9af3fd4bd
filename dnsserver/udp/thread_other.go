//go:build !linux

package udp

func threadID() int       { return 0 }
func setUrgent(int, bool) {}
