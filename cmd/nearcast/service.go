package main

import (
	"fmt"
	"log/slog"

	"github.com/nearcast/nearcast/internal/systemd"
)

// announce tells systemd that the director answers queries, and which sockets to keep for the next process.
func (d *director) announce() {
	sockets, err := d.dns.Sockets()
	if err == nil {
		err = systemd.Keep(sockets)
	}
	if err != nil {
		d.log.Warn("systemd does not keep the DNS sockets, so a restart loses queries", "error", err)
	}
	tellSystemd(d.log, systemd.Ready(d.loaded.status(nil)))
}

// status describes the configuration in use for "systemctl status". refused is the error of the last reload.
func (l *loaded) status(refused error) string {
	text := l.size()
	if refused != nil {
		text += ". The new configuration is not in use: " + refused.Error()
	}
	return text
}

// size says how many zones, services and regions the configuration has.
func (l *loaded) size() string {
	return counted(len(l.Set.Zones), "zone") + ", " + counted(len(l.Set.Services), "service") + ", " + counted(len(l.Set.Regions), "region")
}

// counted returns a text such as "1 zone" or "2 zones".
func counted(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// tellSystemd logs why systemd did not get a message. The node works without systemd.
func tellSystemd(log *slog.Logger, err error) {
	if err != nil {
		log.Warn("systemd did not get a message of this node", "error", err)
	}
}
