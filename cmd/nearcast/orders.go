package main

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/nearcast/nearcast/dnsserver/admin"
	"github.com/nearcast/nearcast/healthmesh/health"
)

// An orderVerb is a command that gives an order to a director.
type orderVerb struct {
	client
	owner, reason string
	length, over  time.Duration
	force         bool
}

// ending adds the flag for orders that can end by themselves.
func (v *orderVerb) ending(cmd *cobra.Command) {
	cmd.Flags().DurationVar(&v.length, "for", 0, "end after this time, at most 8784h (default: no end)")
}

// forcing adds the flag for orders that a director may refuse, because the other regions cannot carry the clients.
func (v *orderVerb) forcing(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&v.force, "force", false, "do it even if the other regions have no room for the clients")
}

// command completes the command. order makes the order from the arguments, and said describes the result.
func (v *orderVerb) command(cmd *cobra.Command, order func(args []string) (admin.OrderRequest, error), said func(*admin.Order) string) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		q, err := order(args)
		if err != nil {
			return err
		}
		o, err := v.give(cmd.Context(), cmd, q)
		if err != nil {
			return err
		}
		fmt.Fprintln(cmd.OutOrStdout(), said(o))
		if o.GoneAt != nil {
			fmt.Fprintf(cmd.OutOrStdout(), "clients can have the old answer in a cache until %s\n", o.GoneAt.UTC().Round(time.Second).Format(utcTime))
		}
		if o.Note != "" {
			fmt.Fprintln(cmd.OutOrStdout(), o.Note)
		}
		if o.NeedsReturn != nil {
			var services []string
			for _, name := range o.NeedsReturn {
				services = append(services, strings.TrimSuffix(name, "."))
			}
			fmt.Fprintf(cmd.OutOrStdout(), "clients of %s come back only when you run: nearcast return %s\n", list(services), o.Region)
		}
		return nil
	}
	v.flags(cmd)
	cmd.Flags().StringVar(&v.owner, "owner", "", "name of the person who gives the order, if others use the same account or token")
	cmd.Flags().StringVar(&v.reason, "reason", "", "reason for the order, shown in status and explain")
	return cmd
}

// give sends an order with the values of the flags. It returns the order as the director accepted it.
func (v *orderVerb) give(ctx context.Context, cmd *cobra.Command, q admin.OrderRequest) (*admin.Order, error) {
	q.Owner, q.Reason, q.Force = v.owner, v.reason, v.force
	for flag, to := range map[string]*string{"for": &q.For, "over": &q.Over} {
		if f := cmd.Flags().Lookup(flag); f != nil && f.Changed {
			*to = f.Value.String()
		}
	}
	o := new(admin.Order)
	return o, v.call(ctx, http.MethodPost, "/api/v1/orders", q, o)
}

const utcTime = time.DateTime + " MST"

// lasting says how long an order lasts.
func lasting(o *admin.Order, back string) string {
	if o.Until == nil {
		return ". To end this, run: nearcast " + strings.TrimSpace(back+" "+o.Region)
	}
	return " until " + o.Until.UTC().Round(time.Second).Format(utcTime)
}

func newDrain() *cobra.Command {
	v := new(orderVerb)
	var at string
	cmd := v.command(&cobra.Command{
		Use:   "drain REGION",
		Short: "Send no more clients to a region",
		Long: `Send no more clients to a region, for example before maintenance. This ends when you run "undrain", or when the time is over. Then the clients come back. Services with
"failback: manual" also need the command "return". The order is for all directors, and survives restarts.

Resolvers keep old answers until their TTL ends. The command prints when the last one ends, and "status" shows how long this will take. If a
director is lost, it may not hear the order. Then the command prints the name of this director instead of a time.

The command gives an error in these cases:

  - The other regions have no room for the clients. With --force, the command drains the region anyway. A region that is
    down has no clients, so it needs no --force.
  - Too few regions of a service would remain (see min_active). This is an error even with --force.

If this is the only region of a service, the command gives no error, but the clients of this service still go there.

With --at, you plan the drain. The region keeps its clients until then. Shortly before, answers with the region get shorter and shorter TTLs. So caches drop them in
time, and clients leave within seconds. Plan the drain at least one TTL before it begins. The times of --for and --over start when the drain begins. Times are in UTC, unless you write
another zone. To cancel the plan, run "undrain". Each region has only one drain or pin, so a new order replaces the plan.`,
		Example: `  nearcast drain us-east --for 2h --reason "kernel update"
  nearcast drain us-east --at 22:00 --for 2h
  nearcast drain us-east --at 2026-12-20T22:00:00+01:00
  nearcast drain us-east --over 5m`,
		Args: arguments(1),
	}, func(args []string) (admin.OrderRequest, error) {
		begin, err := beginAt(at, time.Now())
		return admin.OrderRequest{Region: args[0], Kind: health.Drain, Begin: begin}, err
	}, func(o *admin.Order) string {
		how := ""
		if o.Over != "" {
			how = " step by step within " + o.Over + ", and stays drained"
		}
		if o.Begin != nil {
			return fmt.Sprintf("%s will be drained at %s (in %s)%s%s", o.Region, o.Begin.UTC().Format(utcTime), countdown(time.Until(*o.Begin)), how, lasting(o, "undrain"))
		}
		return fmt.Sprintf("%s is drained%s%s", o.Region, how, lasting(o, "undrain"))
	})
	cmd.Flags().StringVar(&at, "at", "", "begin at this time, at most 7 days from now: 22:00 (UTC, today or tomorrow), or with date and zone 2026-12-20T22:00:00+01:00")
	v.ending(cmd)
	v.forcing(cmd)
	cmd.Flags().DurationVar(&v.over, "over", 0, "move the clients away step by step within this time, at most 24h (default: at once)")
	return cmd
}

// beginAt returns the time of the flag --at with its date and zone (RFC 3339). It returns "" for "".
func beginAt(text string, now time.Time) (string, error) {
	if text == "" {
		return "", nil
	}
	if clock, err := time.Parse("15:04", text); err == nil {
		now = now.UTC()
		t := time.Date(now.Year(), now.Month(), now.Day(), clock.Hour(), clock.Minute(), 0, 0, time.UTC)
		if !t.After(now) {
			t = t.AddDate(0, 0, 1)
		}
		return t.Format(time.RFC3339), nil
	}
	if _, err := time.Parse(time.RFC3339, text); err != nil {
		return "", fmt.Errorf("--at: %q is not a time such as 22:00 (UTC), or with date and zone 2026-12-20T22:00:00+01:00", text)
	}
	return text, nil
}

func newUndrain() *cobra.Command {
	v := new(orderVerb)
	return v.command(&cobra.Command{
		Use:     "undrain REGION",
		Aliases: []string{"unpin"},
		Short:   "End the drain or pin of a region",
		Long: `End the drain or pin of a region. Then its health decides again. "undrain" and "unpin" are the same.

Services with "failback: manual" send clients to the region only when you also run "return". "undrain" lists these services.`,
		Example: `  nearcast undrain us-east`,
		Args:    arguments(1),
	}, func(args []string) (admin.OrderRequest, error) {
		return admin.OrderRequest{Region: args[0], Kind: health.None}, nil
	}, func(o *admin.Order) string {
		text := o.Region + " is not drained or pinned now"
		if o.Note == "" { // otherwise the note says that it gets none
			text += ". It gets clients if its checks succeed"
		}
		return text
	})
}

func newPin() *cobra.Command {
	v := new(orderVerb)
	kinds := map[string]string{"up": health.PinUp, "down": health.PinDown}
	cmd := v.command(&cobra.Command{
		Use:   "pin REGION up|down",
		Short: "Set a region to up or down, and ignore its health",
		Long: `Set the state of a region to up or down, and ignore its health checks. This ends when you run "undrain", or when the time is over. The pin replaces an earlier
drain or pin of the region. The order is for all directors, and survives restarts. If the other regions have no room for the clients, "down" gives an error.`,
		Example: `  nearcast pin us-east up --for 1h --reason "the check is wrong"`,
		Args:    arguments(2),
	}, func(args []string) (admin.OrderRequest, error) {
		kind, ok := kinds[args[1]]
		if !ok {
			return admin.OrderRequest{}, fmt.Errorf("pin: %q is neither up nor down", args[1])
		}
		return admin.OrderRequest{Region: args[0], Kind: kind}, nil
	}, func(o *admin.Order) string {
		return fmt.Sprintf("%s is set to %s%s", o.Region, strings.TrimPrefix(o.Kind, "pin-"), lasting(o, "undrain"))
	})
	v.ending(cmd)
	v.forcing(cmd)
	return cmd
}

func newShed() *cobra.Command {
	v := new(orderVerb)
	cmd := v.command(&cobra.Command{
		Use:   "shed REGION PERCENT",
		Short: "Send a part of a region's clients to other regions",
		Long: `Send a part of a region's clients to other regions. This ends when you set the part to 0%, or when the time is over. The order is for all
directors, and survives restarts.`,
		Example: `  nearcast shed us-east 30% --for 1h
  nearcast shed us-east 0%`,
		Args: arguments(2),
	}, func(args []string) (admin.OrderRequest, error) {
		number, hasSign := strings.CutSuffix(args[1], "%")
		share, err := strconv.ParseFloat(number, 64)
		switch {
		case err != nil || !(share >= 0 && share <= 100):
			return admin.OrderRequest{}, fmt.Errorf("shed: %q is not a percentage from 0%% to 100%%", args[1])
		case !hasSign && share > 0 && share < 1:
			return admin.OrderRequest{}, fmt.Errorf("shed: %q can mean %.4g%% or %.4g%%. Write one of these", args[1], share, 100*share)
		}
		return admin.OrderRequest{Region: args[0], Kind: health.Shed, Share: share / 100}, nil
	}, func(o *admin.Order) string {
		if o.Share == 0 {
			return o.Region + " sheds nothing"
		}
		text := fmt.Sprintf("%s sheds %.4g %% of its clients", o.Region, 100*o.Share)
		if o.Until == nil {
			return text + ". To end this, run: nearcast shed " + o.Region + " 0%"
		}
		return text + lasting(o, "")
	})
	v.ending(cmd)
	v.forcing(cmd)
	return cmd
}

func newReturn() *cobra.Command {
	v := new(orderVerb)
	var service string
	cmd := v.command(&cobra.Command{
		Use:   "return REGION",
		Short: "Send clients to a region again after a failure or a drain",
		Long: `Send clients to a region again after a failure or a drain. Services with "failback: manual" need this, because the database of the region can miss the newest data. First
make sure that its data is up to date.

Without --service, all services return, so all databases in the region must be up to date. With --service, only the named service returns. If other services share its database, they return with it (see the key "together").

If the region is still drained, or fails its health checks, the command gives an error.`,
		Example: `  nearcast return eu-central --reason "all databases are up to date"
  nearcast return eu-central --service shop.geo.example.com`,
		Args: arguments(1),
	}, func(args []string) (admin.OrderRequest, error) {
		return admin.OrderRequest{Region: args[0], Kind: health.Return, Service: service}, nil
	}, func(o *admin.Order) string {
		if service != "" {
			return o.Region + " has returned for " + strings.TrimSuffix(service, ".") + ", and can get its clients again"
		}
		return o.Region + " has returned, and can get clients again"
	})
	cmd.Flags().StringVar(&service, "service", "", "return only this service, such as www.geo.example.com, and those that share its database (default: all)")
	return cmd
}

func newFreeze() *cobra.Command {
	v := new(orderVerb)
	cmd := v.command(&cobra.Command{
		Use:   "freeze",
		Short: "Ignore health checks: keep all states as they are",
		Long: `Keep all regions and endpoints in the states that they have now. Health checks then change nothing, until you run "unfreeze" or the time is over. You can
still drain and pin regions. The order is for all directors, and survives restarts.`,
		Example: `  nearcast freeze --for 30m --reason "the network between the regions is being moved"`,
		Args:    cobra.NoArgs,
	}, func([]string) (admin.OrderRequest, error) {
		return admin.OrderRequest{Kind: health.Freeze}, nil
	}, func(o *admin.Order) string { return "all states are frozen" + lasting(o, "unfreeze") })
	v.ending(cmd)
	return cmd
}

func newUnfreeze() *cobra.Command {
	v := new(orderVerb)
	return v.command(&cobra.Command{
		Use:     "unfreeze",
		Short:   "End a freeze",
		Long:    `End a freeze, so that health checks change states again.`,
		Example: `  nearcast unfreeze`,
		Args:    cobra.NoArgs,
	}, func([]string) (admin.OrderRequest, error) {
		return admin.OrderRequest{Kind: health.None}, nil
	}, func(*admin.Order) string { return "states follow the health checks" })
}
