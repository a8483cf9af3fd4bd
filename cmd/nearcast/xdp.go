package main

import (
	"errors"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/nearcast/nearcast/dnsserver/xdp"
)

// devices are the network devices from which a director takes queries directly.
type devices []*xdp.Device

// openDevices gives the queues of the configured devices to the DNS server. If a device cannot be used, its queries go to the sockets.
func (d *director) openDevices(metrics prometheus.Registerer) {
	inUse := prometheus.NewGaugeVec(prometheus.GaugeOpts{
		Name: "nearcast_xdp_in_use", Help: "1 for each device in listen.xdp from which the director took queries directly at its start, 0 if it uses sockets instead.",
	}, []string{"device"})
	metrics.MustRegister(inUse)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(d.loaded.Listen.XDP))) {
		device, err := xdp.Open(name, d.dns.UDPAddrs())
		if err != nil {
			d.log.Warn("AF_XDP cannot be used on this device, so the director uses sockets instead", "device", name, "error", err)
			inUse.WithLabelValues(name).Set(0)
			continue
		}
		for _, q := range device.Queues {
			d.dns.AddQueue(q)
		}
		d.devices = append(d.devices, device)
		d.log.Info("queries over UDP come directly from a device (AF_XDP), and do not pass the firewall", "device", name, "queues", len(device.Queues), "mode", device.Mode)
		inUse.WithLabelValues(name).Set(1)
		metrics.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "nearcast_xdp_queries_total", Help: "Queries that came directly from each device in listen.xdp.", ConstLabels: prometheus.Labels{"device": name},
		}, func() float64 { return float64(device.Received()) }))
	}
}

// each calls a method of all devices.
func (all devices) each(method func(*xdp.Device) error) (err error) {
	for _, d := range all {
		err = errors.Join(err, method(d))
	}
	return err
}

func (all devices) detach() error { return all.each((*xdp.Device).Detach) }
func (all devices) close() error  { return all.each((*xdp.Device).Close) }

// warnOfXDP warns if no query can come from a device.
func (l *loaded) warnOfXDP(d *document) {
	if len(l.Listen.XDP) > 0 && len(l.Listen.DNS) > 0 && !slices.ContainsFunc(l.Listen.DNS, isRemote) {
		d.warn("listen.xdp", "it has no effect, because listen.dns has no address that other machines can reach")
	}
}
