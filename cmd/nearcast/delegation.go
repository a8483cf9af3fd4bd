package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver/delegation"
)

// resolvConf names the resolvers of the system.
const resolvConf = "/etc/resolv.conf"

// delegationCheck has the flags of "check --delegation".
type delegationCheck struct {
	on       bool
	zones    []string
	resolver string
	port     uint16
}

func (d *delegationCheck) flags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&d.on, "delegation", false, "ask the parent zone and the directors, and print the records for the parent zone")
	cmd.Flags().StringSliceVar(&d.zones, "zone", nil, "with --delegation: check only these zones (default: all)")
	cmd.Flags().StringVar(&d.resolver, "resolver", "", "with --delegation: the resolver that finds the parent zone, ADDRESS or ADDRESS:PORT (default: those in "+resolvConf+")")
	cmd.Flags().Uint16Var(&d.port, "port", 53, "with --delegation: the port of all name servers, for a test network")
}

// refuseFlags returns an error if a flag of the check is set without --delegation.
func (d *delegationCheck) refuseFlags(cmd *cobra.Command) error {
	for _, flag := range []string{"zone", "resolver", "port"} {
		if cmd.Flags().Changed(flag) {
			return fmt.Errorf("--%s works only with --delegation", flag)
		}
	}
	return nil
}

// run checks the zones of a configuration file. Its error names the zones that are not good.
func (d *delegationCheck) run(ctx context.Context, w io.Writer, path string) error {
	_, checker, err := d.checker(w, path)
	if err != nil {
		return err
	}
	chosen, err := d.choose(checker.Zones, path)
	if err != nil {
		return err
	}
	var bad []string
	for i, report := range checker.Check(ctx, chosen) {
		if i > 0 {
			fmt.Fprintln(w)
		}
		report.Print(w)
		if !report.Good() {
			bad = append(bad, strings.TrimSuffix(report.Zone, "."))
		}
	}
	if bad != nil {
		return fmt.Errorf("see above for what is left to do in %s", strings.Join(bad, ", "))
	}
	return nil
}

// checker returns the zones of a configuration file, and a checker for them.
func (d *delegationCheck) checker(w io.Writer, path string) (*loaded, *delegation.Checker, error) {
	if d.port == 0 {
		return nil, nil, errors.New("--port: 0; accepted: 1 to 65535")
	}
	l, _, err := loadZones(path)
	if err != nil {
		return nil, nil, err
	}
	checker := &delegation.Checker{Port: d.port, Timeout: delegation.DefaultTimeout}
	if checker.Resolvers, err = d.resolvers(); err != nil {
		return nil, nil, err
	}
	if checker.Zones, err = l.delegatedZones(w); err != nil {
		return nil, nil, fmt.Errorf("%s: %w", path, err)
	}
	return l, checker, nil
}

// choose returns the zones that --zone names, or all.
func (d *delegationCheck) choose(all []delegation.Zone, path string) (chosen []delegation.Zone, err error) {
	if len(all) == 0 {
		return nil, fmt.Errorf("%s has no zone that needs a delegation", path)
	}
	if len(d.zones) == 0 {
		return all, nil
	}
	for _, name := range d.zones {
		i := slices.IndexFunc(all, func(z delegation.Zone) bool { return z.Name == dns.CanonicalName(name) })
		if i < 0 {
			return nil, fmt.Errorf("--zone: %q; accepted: a zone in %s, such as %s", name, path, strings.TrimSuffix(all[0].Name, "."))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// resolvers returns the resolver that --resolver names. Without the flag, it reads resolvConf.
func (d *delegationCheck) resolvers() (all []netip.AddrPort, err error) {
	if d.resolver != "" {
		resolver, err := parseServer(d.resolver)
		if err != nil {
			return nil, fmt.Errorf("--resolver: %w", err)
		}
		return []netip.AddrPort{resolver}, nil
	}
	system, err := dns.ClientConfigFromFile(resolvConf)
	if err != nil {
		return nil, fmt.Errorf("%w. Name a resolver with --resolver", err)
	}
	for _, text := range system.Servers {
		if resolver, err := parseServer(text); err == nil {
			all = append(all, resolver)
		}
	}
	if all == nil {
		return nil, fmt.Errorf("%s has no nameserver. Name a resolver with --resolver", resolvConf)
	}
	return all, nil
}

// delegatedZones returns all zones that need a delegation. Catalogs need none, but their members do. If members are unknown, it prints a line.
func (l *loaded) delegatedZones(w io.Writer) (all []delegation.Zone, err error) {
	for _, z := range l.Set.Zones {
		if z.Catalog && z.Absent != "" {
			fmt.Fprintf(w, "%s: The zones in the catalog %s are unknown, because this machine has no copy of it. Run the check on a director.\n",
				delegation.Untested, strings.TrimSuffix(z.Name, "."))
		}
		if z.Catalog || z.Name == "." {
			continue
		}
		zone := delegation.Zone{Name: z.Name, Records: z.Records, Signs: l.zoneConfigs[l.position(z.Name)].DNSSEC.Keys != ""}
		for _, p := range l.Zones[l.positions[z.Name]].Primaries {
			primary, err := parseServer(p.Address)
			if err != nil {
				return nil, fmt.Errorf("primaries of %s: %w", strings.TrimSuffix(z.Name, "."), err)
			}
			zone.Primaries = append(zone.Primaries, primary)
		}
		all = append(all, zone)
	}
	return all, nil
}

// parseServer reads the address of a DNS server. The default port is 53.
func parseServer(text string) (netip.AddrPort, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(addr, 53), nil
	}
	if server, err := netip.ParseAddrPort(text); err == nil && server.Port() != 0 {
		return server, nil
	}
	return netip.AddrPort{}, fmt.Errorf(`%q; accepted: "address" or "address:port", such as 192.0.2.1 or [2001:db8::1]:53`, text)
}
