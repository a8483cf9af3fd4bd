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
			d.log.Warn("AF_XDP cannot be used on a device, so its queries go to sockets. All are answered, but each takes more processor time", "device", name, "error", err)
			inUse.WithLabelValues(name).Set(0)
			continue
		}
		for _, q := range device.Queues {
			d.dns.AddQueue(q)
		}
		d.devices = append(d.devices, device)
		d.log.Info("queries over UDP come directly from a device (AF_XDP)", "device", name, "queues", len(device.Queues), "mode", device.Mode)
		inUse.WithLabelValues(name).Set(1)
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
