package geo

import "golang.org/x/sys/unix"

// useHugePages asks for pages of 2 MiB. Then the kernel has fewer pages to give out.
func useHugePages(memory []byte) { _ = unix.Madvise(memory, unix.MADV_HUGEPAGE) } // without them, it is only slower
