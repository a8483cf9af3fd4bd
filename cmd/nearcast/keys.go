package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/miekg/dns"
	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver/delegation"
	"github.com/nearcast/nearcast/internal/file"
	"github.com/nearcast/nearcast/zones/dnssec"
)

func newKeys() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "keys",
		Short: "Show, replace and import the keys that sign zones (DNSSEC)",
		Long: `Show, replace and import the keys that sign zones. The commands change only the key folder on this machine. So always run them on the same machine, and copy
the folder to all directors when a command says so. docs/DNSSEC.md explains each task.`,
		Example: "  nearcast keys status\n  nearcast keys roll geo.example.com\n  nearcast keys next geo.example.com",
		Args:    cobra.NoArgs,
		RunE:    showHelp,
	}
	cmd.AddCommand(newKeysStatus(), newKeysRoll(), newKeysUnsign(), newKeysNext(), newKeysImport())
	return cmd
}

// A keySurvey has the flags of the commands that ask the name servers and the parent.
type keySurvey struct {
	delegationCheck
	path         string
	also, ignore []string
}

func (s *keySurvey) flags(cmd *cobra.Command) {
	cmd.Flags().StringVarP(&s.path, "config", "c", "nearcast.yaml", configHelp)
	cmd.Flags().StringVar(&s.resolver, "resolver", "", "the resolver that finds the parent zone, ADDRESS or ADDRESS:PORT (default: those in "+resolvConf+")")
	cmd.Flags().Uint16Var(&s.port, "port", 53, "the port of all name servers, for a test network")
	cmd.Flags().StringSliceVar(&s.also, "also", nil, "more addresses to ask. With anycast, list the unicast address of each director")
	cmd.Flags().StringSliceVar(&s.ignore, "ignore", nil, "do not wait for these addresses if they do not answer, because their servers are gone")
}

// A surveyed is a zone with its keys, and with what its servers have.
type surveyed struct {
	*keyFolder
	world *dnssec.World
}

// survey returns the named zones. Without names, it returns all that the directors sign.
func (s *keySurvey) survey(ctx context.Context, names []string) (all []surveyed, err error) {
	l, checker, err := s.checker(io.Discard, s.path)
	if err != nil {
		return nil, err
	}
	var also []netip.Addr
	for _, text := range s.also {
		addr, err := netip.ParseAddr(text)
		if err != nil {
			return nil, fmt.Errorf("--also: %q; accepted: an address, such as 192.0.2.1", text)
		}
		also = append(also, addr)
	}
	var chosen []delegation.Zone
	for _, z := range checker.Zones {
		if z.Signs && (len(names) == 0 || z.Name == dns.CanonicalName(names[0])) {
			z.Also = also
			chosen = append(chosen, z)
		}
	}
	if chosen == nil {
		return nil, fmt.Errorf("%s has no zone %swith dnssec.keys", s.path, strings.Join(append(names, ""), " "))
	}
	for i, report := range checker.Check(ctx, chosen) {
		z := chosen[i]
		f, err := readKeyFolder(file.Absolute(l.dir, l.zoneConfigs[l.position(z.Name)].DNSSEC.Keys), z.Name)
		switch {
		case err != nil:
			return nil, err
		case f.keys == nil:
			return nil, fmt.Errorf("%s has no key of %s. Run the command on the machine that has the keys", f.path, z.Name)
		case z.Records == nil:
			return nil, fmt.Errorf("this machine has no copy of %s. Run the command on a director", z.Name)
		}
		for _, rr := range z.Records {
			report.World.LongestTTL = max(report.World.LongestTTL, time.Duration(rr.Header().Ttl)*time.Second)
		}
		f.user = l.User
		for _, addr := range s.ignore {
			report.World.Ignore(addr)
		}
		all = append(all, surveyed{f, report.World})
	}
	return all, nil
}

// change returns what a command runs that changes the keys of zones. begin says what it did, and can be nil. After it, the command takes the next step if it can.
func (s *keySurvey) change(begin func(z surveyed, now time.Time) (said string, err error)) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		all, err := s.survey(cmd.Context(), args)
		if err != nil {
			return err
		}
		for _, z := range all {
			now, said := time.Now().Truncate(time.Second), ""
			if begin != nil {
				if said, err = begin(z, now); err != nil {
					return err
				}
			}
			step := dnssec.Next(z.keys, z.world, now)
			if err := z.save(); err != nil {
				return err
			}
			if said != "" {
				step.Text = said
			}
			z.printStep(cmd.OutOrStdout(), step)
		}
		return nil
	}
}

// printStep says what happened, and what the operator must do.
func (z surveyed) printStep(w io.Writer, step dnssec.Step) {
	name := strings.TrimSuffix(z.zone, ".")
	fmt.Fprintf(w, "%s: %s\n", name, step.Text)
	if step.DS != nil {
		fmt.Fprintln(w, step.DS)
	}
	if !slices.Equal(z.describes, dnssec.Describe(z.keys)) {
		fmt.Fprintf(w, "The folder %s has changed. Copy it to all directors now.\n", z.path)
	}
	if !step.Done {
		fmt.Fprintf(w, "After that, run: nearcast keys next %s\n", name)
	}
}

func newKeysStatus() *cobra.Command {
	var s keySurvey
	cmd := &cobra.Command{
		Use:     "status [ZONE]",
		Short:   "Show the keys of zones, and which servers have them",
		Long:    `Show the keys in the folder of each signed zone. The command asks all name servers of the zone for their keys, and all servers of the parent zone for DS records. It changes nothing.`,
		Example: "  nearcast keys status\n  nearcast keys status geo.example.com",
		Args:    cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			all, err := s.survey(cmd.Context(), args)
			for _, z := range all {
				z.printStatus(cmd.OutOrStdout())
			}
			return err
		},
	}
	s.flags(cmd)
	return cmd
}

func (z surveyed) printStatus(w io.Writer) {
	name := strings.TrimSuffix(z.zone, ".")
	fmt.Fprintf(w, "%s: keys in %s\n", name, z.path)
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "  KEY TAG\tALGORITHM\tSTATE\tNAME SERVERS WITH THE KEY\tPARENT SERVERS WITH ITS DS")
	for _, k := range z.keys {
		servers := len(slices.DeleteFunc(slices.Clone(z.world.Servers), func(s dnssec.Server) bool { return !s.Publishes(k) }))
		parents := len(slices.DeleteFunc(slices.Clone(z.world.Parents), func(p dnssec.Parent) bool { return !p.Has(k) }))
		fmt.Fprintf(table, "  %d\t%s\t%s\t%d of %d\t%d of %d\n", k.Tag, dns.AlgorithmToString[k.DNSKEY.Algorithm], k.State(), servers, len(z.world.Servers), parents, len(z.world.Parents))
	}
	table.Flush()
	published := slices.DeleteFunc(slices.Clone(z.keys), func(k *dnssec.Key) bool { return !k.IsPublished() })
	for _, s := range z.world.Servers {
		if s.Silent {
			fmt.Fprintf(w, "warning: %s does not answer\n", s.Name)
		} else if len(s.Keys) != len(published) || slices.ContainsFunc(published, func(k *dnssec.Key) bool { return !s.Publishes(k) }) {
			fmt.Fprintf(w, "warning: %s has other keys than this folder. All directors need the newest folder, and no other keys of this zone\n", s.Name)
		}
	}
	for _, p := range z.world.Parents {
		if p.Silent {
			fmt.Fprintf(w, "warning: the parent's server %s does not answer\n", p.Name)
		} else if p.DS == nil && len(published) > 0 && !dnssec.IsChanging(z.keys) {
			fmt.Fprintf(w, "%s has no DS record, so resolvers do not check the signatures. \"nearcast check --delegation\" prints the record\n", p.Name)
		} else if p.DS != nil && !slices.ContainsFunc(published, p.Has) {
			fmt.Fprintf(w, "warning: the DS record at %s fits none of these keys. Users can get errors now. Run: nearcast check --delegation\n", p.Name)
		}
	}
	if z.world.Parents == nil {
		fmt.Fprintln(w, "warning: the parent zone was not found. Name a resolver that works with --resolver")
	}
	if dnssec.IsChanging(z.keys) {
		fmt.Fprintf(w, "A change of the keys is in progress. To continue it, run: nearcast keys next %s\n", name)
	}
}

func newKeysRoll() *cobra.Command {
	var s keySurvey
	var emergency, force bool
	var spare string
	cmd := &cobra.Command{
		Use:   "roll ZONE",
		Short: "Begin to replace the keys of a zone",
		Long: `Make a new key, which signs the zone beside the old keys. "nearcast keys next" takes the other steps. A roll needs a few days, and all answers stay valid.

If a thief has your keys, add --emergency. The thief can forge answers until resolvers have forgotten the old DS record. All of your own answers stay valid. The roll is
faster with a spare key, whose DS record has been in the parent zone for two days or more.

With --emergency --force, the new key replaces the old ones at once. Then validating resolvers reject your answers until their caches expire. This can take a day or two.`,
		Example: "  nearcast keys roll geo.example.com\n  nearcast keys roll geo.example.com --emergency --spare /media/safe/Kgeo.example.com.+013+12345.key",
		Args:    arguments(1),
		RunE: s.change(func(z surveyed, now time.Time) (string, error) {
			if force && !emergency {
				return "", errors.New("--force works only with --emergency")
			}
			fresh, err := z.newKey(spare, now)
			if err != nil {
				return "", err
			}
			old := z.keys
			if z.keys = append(slices.Clone(old), fresh); !emergency {
				return fmt.Sprintf("The roll has begun. The new key %d signs beside the old keys.", fresh.Tag), dnssec.BeginRoll(old, fresh, now)
			}
			if err := dnssec.BeginEmergency(old, fresh, z.world, now); err != nil {
				return "", err
			}
			if force {
				dnssec.SwitchNow(z.keys, now)
				return fmt.Sprintf("The key %d has replaced the old keys. Remove the old DS record from the parent zone now. It must have this one:\n%v", fresh.Tag, fresh.DS()), nil
			}
			return fmt.Sprintf("The emergency roll has begun. The parent zone must have this DS record. Keep the old one for now:\n%v", fresh.DS()), nil
		}),
	}
	s.flags(cmd)
	cmd.Flags().BoolVar(&emergency, "emergency", false, "the old keys were stolen")
	cmd.Flags().StringVar(&spare, "spare", "", "the .key file of the new key; its .private file must be beside it (default: make a key)")
	cmd.Flags().BoolVar(&force, "force", false, "with --emergency: do not wait, although resolvers then reject answers")
	return cmd
}

// newKey returns the key in the file spare. If spare is "", it makes a key.
func (f *keyFolder) newKey(spare string, now time.Time) (*dnssec.Key, error) {
	if spare == "" {
		return dnssec.Generate(f.zone, f.keys)
	}
	k, err := dnssec.Import(spare, f.zone, dns.ZONE|dns.SEP, dns.RSASHA256, now)
	if err == nil && (dnssec.WithTag(f.keys, k.Tag) != nil || !k.IsEntry() || k.PrivateText() == "") {
		err = fmt.Errorf("--spare: %s; accepted: a key with the flags 257 and its private key, whose tag the zone never had", spare)
	}
	return k, err
}

func newKeysUnsign() *cobra.Command {
	var s keySurvey
	cmd := &cobra.Command{
		Use:   "unsign ZONE",
		Short: "Begin to remove the signatures of a zone",
		Long: `Begin to turn DNSSEC off for a zone. Run this before you remove the DS record from the parent zone, so that the command sees its TTL. The zone stays signed
until no resolver has the DS record any more. "nearcast keys next" takes the last step.`,
		Example: "  nearcast keys unsign geo.example.com",
		Args:    arguments(1),
		RunE: s.change(func(z surveyed, now time.Time) (string, error) {
			return "Remove the DS record from the parent zone. The zone stays signed for now.", dnssec.BeginUnsign(z.keys, now)
		}),
	}
	s.flags(cmd)
	return cmd
}

func newKeysNext() *cobra.Command {
	var s keySurvey
	cmd := &cobra.Command{
		Use:   "next [ZONE]",
		Short: `Take the next step after "keys roll" or "keys unsign"`,
		Long: `Ask the name servers and the parent zone, and take the next step if it is safe. Otherwise, say what is missing. You can run this at any time, and as often as
you like. Without ZONE, it looks at all signed zones.`,
		Example: "  nearcast keys next geo.example.com",
		Args:    cobra.MaximumNArgs(1),
		RunE:    s.change(nil),
	}
	s.flags(cmd)
	return cmd
}
