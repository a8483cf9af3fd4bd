//go:build linux && (amd64 || arm64)

package bench

import (
	"context"
	"errors"
	"log"
	"net/netip"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/nearcast/nearcast/dnsserver/udp"
	"github.com/nearcast/nearcast/dnsserver/xdp"
	"github.com/nearcast/nearcast/e2e/lab"
)

// With this argument and an address, the test program is the floor for AF_XDP.
const echoArgument = "echo-with-xdp"

// echoWithXDP does what testdata/echo.c does, with the queues of nearcast. It runs until SIGTERM.
func echoWithXDP(address string) error {
	d, err := xdp.Open(lab.Device, []netip.AddrPort{netip.MustParseAddrPort(address)})
	if err != nil {
		return err
	}
	q := d.Queues[0]
	answer := func(batch []udp.Packet, _ time.Time) {
		for i := range batch {
			if p := &batch[i]; p.Flaw == udp.Intact && len(p.Query) >= len(plainQuery) {
				p.Reply = append(append(append(p.Reply, p.Query[:len(plainQuery)]...), record+"\x01"...), p.Query[len(plainQuery):]...)
				p.Reply[2], p.Reply[7] = 0x84, 1
			}
		}
		q.Send()
	}
	stop, err := udp.Start([]*udp.Worker{{Queue: q, Answer: answer}})
	if err != nil {
		return err
	}
	ended, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	<-ended.Done()
	return errors.Join(stop(), d.Close())
}

func runEchoIfAsked() {
	if len(os.Args) == 3 && os.Args[1] == echoArgument {
		if err := echoWithXDP(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		os.Exit(0)
	}
}
