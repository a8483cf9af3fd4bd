package geo

import "golang.org/x/sys/unix"

// useHugePages asks for pages of 2 MiB. To get 512 small pages takes several times as long.
func useHugePages(memory []byte) { _ = unix.Madvise(memory, unix.MADV_HUGEPAGE) } // without them, it is only slower
