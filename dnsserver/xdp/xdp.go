// Package xdp takes queries over UDP directly from a network device, and puts the replies there (AF_XDP). They do not pass the kernel's network stack, which needs most of
// the time for a query.
//
// A small program in the kernel chooses the packets (bpf/filter.c). All others still reach the sockets. The program belongs to a file descriptor. So the kernel removes it when the
// process ends, also after a crash.
package xdp
