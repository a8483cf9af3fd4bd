package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	"github.com/nearcast/nearcast/geo"
	"github.com/nearcast/nearcast/internal/store"
	"github.com/nearcast/nearcast/steer"
	"github.com/nearcast/nearcast/zones"
)

const (
	shownMoves  = 10              // moves that are printed of a service; --json has all
	askedAtOnce = 16              // queries to another DNS server
	askTime     = 5 * time.Second // for one query
	askTries    = 4               // for one query: among thousands of connections, some get lost
	askPause    = time.Second / 4 // before the second try; then twice as long each time
)

// elsewhere stands in forecasts for an answer of another DNS server with addresses that no region has.
const elsewhere = "elsewhere"

func newSimulate() *cobra.Command {
	var path, against, service string
	var maxMoved float64
	var asJSON bool
	var a steer.Assumption
	var loads map[string]string
	cmd := &cobra.Command{
		Use:   "simulate -c FILE",
		Short: "Show where the people of the world would be sent",
		Long: `Show how many percent of the world's people each region would get, and who would move. No director needs to run. The command uses the same code as a
director. It assumes that all regions work, except those in --down and --drain. DISTANCE is how far people are from the region that they get, on average.
With --against, the table also shows the old distance.

With --load, you see what a full region does. For example, "--load eu-west=120" means that eu-west would use 120 % of its capacity if it kept all of its clients. The command
shows the loads after they have settled. It assumes that regions without a number have no load, and that each service has the same number of clients.

The column BEFORE shows where people go when all regions work and none is full. With "--against FILE", it shows an older configuration. With "--against SERVER", it shows the
answers of another DNS server: give its address or its name. So you can see what would change before you move a zone to nearcast. For each place in the world, the command asks this server once over TCP,
with the client subnet of one network there. It assumes that all people of the place get the same answer. If an answer has an address that no region has, the table shows
"elsewhere". If the server ignores client subnets, the command prints a warning, because BEFORE is then probably wrong.`,
		Example: `  nearcast simulate -c nearcast.yaml --down us-east
  nearcast simulate -c nearcast.yaml --load eu-west=120,us-east=60
  nearcast simulate -c new.yaml --against nearcast.yaml --max-moved 5
  nearcast simulate -c nearcast.yaml --against 192.0.2.53
  nearcast simulate -c nearcast.yaml --against ns1.example.net`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if !(maxMoved >= 0 && maxMoved <= 100) {
				return fmt.Errorf("--max-moved %g: 0 to 100 percent", maxMoved)
			}
			r, err := loadSteering(path)
			if err != nil {
				return err
			}
			for _, name := range slices.Concat(a.Down, a.Drained) {
				if !hasRegion(r.Set, name) {
					return fmt.Errorf("%q is not one of the regions %s", name, regionNames(r.Set))
				}
			}
			if a.Loads, err = parseLoads(loads, r.Set); err != nil {
				return err
			}
			services := r.Set.Services
			if service != "" {
				if services = []*zones.Service{serviceNamed(r.Set, service)}; services[0] == nil {
					return noService(r.Set, service)
				}
			}
			v := r.Assume(a)
			after := forecastOf(r, v)
			compare, gone, err := baseline(after, against, cmd.ErrOrStderr())
			if err != nil {
				return err
			}
			all := []*steer.Forecast{}
			for _, svc := range services {
				f, err := compare(svc)
				if err != nil {
					return err
				}
				if f != nil {
					for i := range f.Regions {
						f.Regions[i].Load = loadIn(v, r.Set, f.Regions[i].Region)
					}
					all = append(all, f)
				}
			}
			if asJSON {
				err = printJSON(cmd.OutOrStdout(), all)
			} else {
				if a.Loads != nil {
					printLoads(cmd.OutOrStdout(), r.Set, v, a.Loads)
				}
				printForecasts(cmd.OutOrStdout(), all, against != "")
			}
			if gone != nil && service == "" && maxMoved < 100 {
				err = errors.Join(err, fmt.Errorf("the new configuration lacks these services: %s. This counts as moving all of their clients, but --max-moved allows only %g %%", list(gone), maxMoved))
			}
			return errors.Join(err, tooMuchMoved(all, maxMoved))
		},
	}
	f := cmd.Flags()
	f.StringVarP(&path, "config", "c", "nearcast.yaml", configHelp)
	f.StringVar(&against, "against", "", "compare with this configuration file, or with the DNS server of this address or name")
	f.StringSliceVar(&a.Down, "down", nil, "regions that nobody can connect to")
	f.StringSliceVar(&a.Drained, "drain", nil, "regions that are drained")
	f.StringToStringVar(&loads, "load", nil, "load of regions as a percentage of their capacity, such as eu-west=120")
	f.StringVar(&service, "service", "", "only this service, such as www.geo.example.com (default: all)")
	f.Float64Var(&maxMoved, "max-moved", 100, "fail if more than this percentage of the people would get another region")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	return cmd
}

// tooMuchMoved returns an error with the services for which more than a percentage of the people move.
func tooMuchMoved(all []*steer.Forecast, percent float64) error {
	var errs []error
	for _, f := range all {
		if 100*f.Moved > percent {
			errs = append(errs, fmt.Errorf("%s: %.1f %% of the people would get another region. --max-moved allows %g %%", f.Service, 100*f.Moved, percent))
		}
	}
	return errors.Join(errs...)
}

// A comparison forecasts a service after a change. It returns nil if the service cannot be compared.
type comparison func(*zones.Service) (*steer.Forecast, error)

// baseline returns the comparison of a snapshot with what was before. against is a configuration file, or the address or the name of a DNS server. If it is "", all regions of the same
// configuration work before the change.
//
// It writes a line to told for each service that cannot be compared. It also returns the services that only the older file has.
func baseline(after *steer.Snapshot, against string, told io.Writer) (_ comparison, gone []string, _ error) {
	r := after.Rankings
	crowds := r.Table.Crowds()
	if against != "" && !isFile(against) && !store.IsAddress(against) {
		server, err := serverAddress(against)
		if err != nil {
			return nil, nil, err
		}
		compare, err := withServer(server, after, crowds, told)
		return compare, nil, err
	}
	if against != "" {
		old, err := loadSteering(against)
		if err != nil {
			return nil, nil, err
		}
		against = store.Shown(against)
		if old.Table.Sum() != r.Table.Sum() {
			crowds = old.Table.Sample() // a place of one database can have several places in the other
		} else {
			crowds = steer.CrowdsOfBoth(old, r)
		}
		for _, svc := range old.Set.Services {
			if serviceNamed(r.Set, svc.Name) == nil {
				fmt.Fprintf(told, "%s is gone: only %s has it\n", svc.Name, against)
				gone = append(gone, svc.Name)
			}
		}
		r = old
	}
	if len(crowds) == 0 {
		return nil, nil, errNoPeople
	}
	before, known := forecastOf(r, r.Assume(steer.Assumption{})), map[string]*steer.Forecast{}
	return func(svc *zones.Service) (*steer.Forecast, error) {
		was := serviceNamed(r.Set, svc.Name)
		if was == nil {
			tellNew(told, svc, against)
			return nil, nil
		}
		key := before.TrafficKey(was) + after.TrafficKey(svc)
		if known[key] == nil {
			known[key] = after.Compare(svc, crowds,
				func(c geo.Crowd) steer.Answerer { return before.Answerer(was, c) }, func(c geo.Crowd) steer.Answerer { return after.Answerer(svc, c) })
		}
		f := *known[key]
		f.Service = svc.Name
		return &f, nil
	}, gone, nil
}

// withServer returns the comparison of a snapshot with the answers of a DNS server.
func withServer(server string, after *steer.Snapshot, crowds []geo.Crowd, told io.Writer) (comparison, error) {
	if len(crowds) == 0 {
		return nil, errNoPeople
	}
	return func(svc *zones.Service) (*steer.Forecast, error) {
		if svc.NoECS {
			fmt.Fprintf(told, "%s is left out: it ignores client subnets (ecs: off), so %s cannot show what its clients get\n", svc.Name, server)
			return nil, nil
		}
		was, is, ignored, err := askServer(server, after, svc, crowds)
		switch {
		case errors.Is(err, errNoName):
			tellNew(told, svc, server)
			return nil, nil
		case err != nil:
			return nil, err
		case ignored:
			fmt.Fprintf(told, "warning: %s ignores client subnets (ECS) for %s. If it sends clients to different regions, the column BEFORE is wrong: it shows only the answer for this machine\n", server, svc.Name)
		}
		return after.Compare(svc, crowds, was, is), nil
	}, nil
}

func tellNew(w io.Writer, svc *zones.Service, against string) {
	fmt.Fprintf(w, "%s is new: %s does not have it\n", svc.Name, against)
}

// isFile tells if a file has this name, also if it cannot be read.
func isFile(name string) bool {
	_, err := os.Stat(name)
	return !errors.Is(err, fs.ErrNotExist)
}

// serverAddress returns the address of a DNS server with its port. text is an address or a host name, with or without a port. If a name has several addresses, the result is one
// that accepts connections.
func serverAddress(text string) (string, error) {
	host, port, err := net.SplitHostPort(text)
	if err != nil {
		host, port = strings.Trim(text, "[]"), "53"
	}
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(host, port), askTime)
	if err != nil {
		return "", fmt.Errorf("--against %s: there is no such file, and no DNS server accepts connections there: %w", text, err)
	}
	defer conn.Close()
	return conn.RemoteAddr().String(), nil
}

// askServer asks a DNS server for a service, with the network of a client of each crowd. It compares each answer with the one that the same client gets from a snapshot
// at the same time. was and is say what each crowd gets. So services that share clients, or whose regions take turns, give the same answers if nothing changed. ignored tells if the
// server ignores client subnets.
func askServer(server string, after *steer.Snapshot, svc *zones.Service, crowds []geo.Crowd) (was, is func(geo.Crowd) steer.Answerer, ignored bool, err error) {
	regionsOf := map[string][]string{}
	for _, m := range svc.Members {
		for _, e := range m.Endpoints() {
			regionsOf[e] = append(regionsOf[e], after.Set.Regions[m.Region].Name)
		}
	}
	lasts := []*zones.Member{svc.LastResort}
	for _, r := range svc.Rules {
		lasts = append(lasts, r.LastResort)
	}
	for _, m := range lasts {
		if m != nil {
			for _, e := range m.Endpoints() {
				regionsOf[e] = append(regionsOf[e], "")
			}
		}
	}
	qtype := steer.MainType(svc)
	var mu sync.Mutex
	before, now := map[netip.Addr]steer.Answerer{}, map[netip.Addr]steer.Answerer{}
	asking, ctx := errgroup.WithContext(context.Background())
	asking.SetLimit(askedAtOnce)
	for _, c := range crowds {
		asking.Go(func() error {
			if ctx.Err() != nil {
				return nil // another query failed
			}
			records, usedSubnet, err := ask(ctx, server, svc.Name, qtype, c.Client)
			if err != nil {
				return err
			}
			var regions []string
			for _, r := range records {
				regions = append(regions, regionsOf[r]...)
			}
			own := after.AnswererNow(svc, c, time.Now(), regions)
			region := append(regions, elsewhere)[0]
			if name := own.Region(0); slices.Contains(regions, name) {
				region = name
			}
			mu.Lock()
			defer mu.Unlock()
			before[c.Client], now[c.Client] = steer.Always(region), own
			ignored = ignored || !usedSubnet
			return nil
		})
	}
	if err := asking.Wait(); err != nil {
		return nil, nil, false, err
	}
	return func(c geo.Crowd) steer.Answerer { return before[c.Client] }, func(c geo.Crowd) steer.Answerer { return now[c.Client] }, ignored, nil
}

var errNoName = errors.New("no such name")

// ask returns the addresses and host names that a DNS server answers to a client's network. It asks over TCP, because servers limit the rate of replies over UDP. The result usedSubnet tells if the
// reply has a client subnet. A server that supports client subnets sends them back, even if the answer is the same for all clients (RFC 7871, section 7.2.1).
func ask(ctx context.Context, server, name string, qtype uint16, client netip.Addr) (records []string, usedSubnet bool, err error) {
	q := new(dns.Msg).SetQuestion(name, qtype)
	q.SetEdns0(1232, false)
	q.IsEdns0().Option = []dns.EDNS0{&dns.EDNS0_SUBNET{Code: dns.EDNS0SUBNET, Family: 1, SourceNetmask: 24, Address: client.AsSlice()}}
	reply, err := exchange(ctx, server, q)
	switch {
	case err != nil:
		return nil, false, fmt.Errorf("%s does not answer DNS queries over TCP: %w", server, err)
	case reply.Rcode == dns.RcodeNameError:
		return nil, false, errNoName
	case reply.Rcode != dns.RcodeSuccess:
		return nil, false, fmt.Errorf("%s answers %s for %s", server, dns.RcodeToString[reply.Rcode], name)
	}
	if opt := reply.IsEdns0(); opt != nil {
		usedSubnet = slices.ContainsFunc(opt.Option, func(o dns.EDNS0) bool { return o.Option() == dns.EDNS0SUBNET })
	}
	for _, rr := range reply.Answer {
		switch rr := rr.(type) {
		case *dns.A:
			records = append(records, rr.A.String())
		case *dns.AAAA:
			records = append(records, rr.AAAA.String())
		case *dns.CNAME:
			records = append(records, dns.CanonicalName(rr.Target))
		}
	}
	return records, usedSubnet, nil
}

// exchange sends a query over TCP. If a connection is lost, it tries again.
func exchange(ctx context.Context, server string, q *dns.Msg) (reply *dns.Msg, err error) {
	c, pause := dns.Client{Net: "tcp", Timeout: askTime}, askPause
	for try := 1; ; try++ {
		if reply, _, err = c.ExchangeContext(ctx, q, server); err == nil || try == askTries {
			return reply, err
		}
		select {
		case <-ctx.Done():
			return nil, err
		case <-time.After(pause):
		}
		pause *= 2
	}
}

// printForecasts prints each forecast once, with all services that it is for. If compared is set, the table also has the distance before.
func printForecasts(w io.Writer, all []*steer.Forecast, compared bool) {
	head := "REGION\tBEFORE\tAFTER\tDISTANCE"
	if compared {
		head = "REGION\tBEFORE\tAFTER\tDISTANCE BEFORE\tDISTANCE AFTER"
	}
	for i, f := range all {
		if slices.ContainsFunc(all[:i], func(o *steer.Forecast) bool { return sameForecast(o, f) }) {
			continue
		}
		if i > 0 {
			fmt.Fprintln(w)
		}
		var names []string
		for _, o := range all[i:] {
			if sameForecast(o, f) {
				names = append(names, strings.TrimSuffix(o.Service, "."))
			}
		}
		fmt.Fprintln(w, strings.Join(names, ", "))
		table(w, head, len(f.Regions), func(i int) string {
			r := f.Regions[i]
			km := distance(r.Region, r.After, r.KM)
			if compared {
				km = distance(r.Region, r.Before, r.KMBefore) + "\t" + km
			}
			return fmt.Sprintf("%s\t%s\t%s\t%s", shownRegion(r.Region), percent(r.Before), percent(r.After), km)
		})
		fmt.Fprintf(w, "%s of the people get another region\n", percent(f.Moved))
		if f.CutOff > 0 {
			fmt.Fprintf(w, "%s of the people get a region that is down or drained, because they have no other\n", percent(f.CutOff))
		}
		for _, m := range f.Moves[:min(len(f.Moves), shownMoves)] {
			fmt.Fprintf(w, "  %s  %s: from %s to %s\n", percent(m.People), m.Country, shownRegion(m.From), shownRegion(m.To))
		}
		if more := len(f.Moves) - shownMoves; more > 0 {
			fmt.Fprintf(w, "  and %d smaller moves\n", more)
		}
		if f.Single > 0 {
			fmt.Fprintf(w, "%s of the people get only one region in an answer, although \"answers\" allows more. With \"steer: nearest\", a larger band_km can give them more\n", percent(f.Single))
		}
	}
}

// distance shows how far people are from their region. part is their part of all people.
func distance(region string, part, km float64) string {
	if part == 0 || region == "" || region == elsewhere {
		return "-"
	}
	return fmt.Sprintf("%.0f km", km)
}

func shownRegion(name string) string {
	if name == "" {
		return "last resort"
	}
	return name
}

func percent(part float64) string {
	if part > 1e-12 && part < 0.0005 { // less is an error of rounding
		return "<0.1 %"
	}
	return fmt.Sprintf("%4.1f %%", 100*part)
}

func sameForecast(a, b *steer.Forecast) bool {
	return a.Moved == b.Moved && a.CutOff == b.CutOff && a.Single == b.Single && slices.Equal(a.Regions, b.Regions) && slices.Equal(a.Moves, b.Moves)
}
