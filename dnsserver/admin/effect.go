package admin

import (
	"fmt"
	"strings"
	"time"

	"github.com/nearcast/nearcast/healthmesh/health"
	"github.com/nearcast/nearcast/healthmesh/view"
	"github.com/nearcast/nearcast/steer"
)

// An Order is an order in the API's responses.
type Order struct {
	Region         string     `json:"region,omitempty"`           // none for a freeze
	Kind           string     `json:"kind"`                       // see OrderRequest. Directors also give the order wait
	Group          string     `json:"group,omitempty"`            // for a wait: the service that names the services of this order
	Share          float64    `json:"share,omitempty"`            // the part of the region's clients that a shed sends away, 0 to 1
	Over           string     `json:"over,omitempty"`             // how long a drain takes
	Owner          string     `json:"owner,omitempty"`            // who gave it: the name of the token, or user@host for a client on the director's host
	Reason         string     `json:"reason,omitempty"`           // as the client gave it
	By             string     `json:"by"`                         // name of the director that accepted it
	At             time.Time  `json:"at"`                         // when it was given
	Begin          *time.Time `json:"begin,omitempty"`            // for a planned drain: when it begins
	Until          *time.Time `json:"until,omitempty"`            // when it ends by itself
	GoneAt         *time.Time `json:"gone_at,omitempty"`          // when the last client drops its last answer with the region. Only for drains and pins down, and only if the region leaves the answers of all directors
	StaysInAnswers bool       `json:"stays_in_answers,omitempty"` // clients that the order sends away can still get the region. The note says why
	Note           string     `json:"note,omitempty"`             // a warning, for example that the region stays in the answers
	NeedsReturn    []string   `json:"needs_return,omitempty"`     // services with manual failback. When the drain or pin has ended, they send clients to the region only after the order return. After the return of one service: the others that still wait
}

// addNote adds a warning to the others.
func (o *Order) addNote(text string) { o.Note = strings.TrimPrefix(o.Note+"; "+text, "; ") }

// toOrder converts an order to the API's form, with times as seen at now. It returns nil for nil.
func toOrder(o *health.Order, s *steer.Snapshot, v *view.View, now time.Time) *Order {
	if o == nil {
		return nil
	}
	out := &Order{Region: o.Region, Kind: o.Kind, Group: o.Group, Share: o.Share, Owner: o.Owner, Reason: o.Reason, By: o.By, At: o.At.Round(0).UTC()}
	if o.Over > 0 {
		out.Over = o.Over.String()
	}
	out.Until = wall(o.Until(), now)
	if o.Kind == health.PlannedDrain {
		out.Kind, out.Begin = health.Drain, wall(o.Begin(), now)
		for _, t := range []*time.Time{out.Begin, out.Until} {
			if t != nil {
				*t = t.Round(time.Second) // the order took some milliseconds to this director
			}
		}
	}
	if takes(*o) == 0 {
		return out
	}
	var notes []string
	if o.Kind != health.Shed {
		if note := s.Remains(v, o.Region); note != "" {
			notes = append(notes, note)
		}
	}
	if names := uninformed(o, v); names != nil {
		notes = append(notes, fmt.Sprintf("these directors are lost, and may still send clients to %s: %s. Ask them with dig, or stop them", o.Region, strings.Join(names, ", ")))
	}
	out.StaysInAnswers, out.Note = len(notes) > 0, strings.Join(notes, "; ")
	if o.Kind != health.Shed && !out.StaysInAnswers {
		out.GoneAt = wall(goneAt(o, s), now)
	}
	return out
}

// lossTime is the most time until the mesh notices that it has lost a node.
const lossTime = time.Minute

// uninformed returns the directors that may not know an order, because the mesh lost or refused them before they got it. If this director hears no
// agent, it is probably cut off. It notices only later that the other directors are gone.
func uninformed(o *health.Order, v *view.View) (names []string) {
	add := func(m view.Member) {
		if m.Role == "director" && m.Name != o.By {
			names = append(names, m.Name)
		}
	}
	for _, g := range v.Gone {
		if (!g.Left || g.Refused != "") && g.Since.Before(o.Given.Add(lossTime)) {
			add(g.Member)
		}
	}
	cutOff := v.Isolated
	for _, r := range v.Regions {
		cutOff = cutOff && !r.Heard.After(o.Given)
	}
	if cutOff {
		for _, m := range v.Members {
			add(m)
		}
	}
	return names
}

// goneAt returns when the last client drops its last answer with the region of an order. This is the longest TTL after
// the last such answer. For this director, the time of that answer is recorded. For other directors, it is the time at
// which they have the order and the drain is over. Before a planned drain, they have the order long before, and lower their TTLs. The result is zero if no
// answer has the region.
func goneAt(o *health.Order, s *steer.Snapshot) time.Time {
	done := o.Begin().Add(o.Over + spreadTime)
	if o.Kind == health.PlannedDrain {
		return s.GoneAt(o.Region, o.Given.Add(spreadTime), done)
	}
	return s.GoneAt(o.Region, done, time.Time{})
}

// wall converts t to wall clock time. The time that is left until t stays correct, even if the clock was changed after
// the order was given. It returns nil if t is zero.
func wall(t, now time.Time) *time.Time {
	if t.IsZero() {
		return nil
	}
	t = now.Round(0).UTC().Add(t.Sub(now))
	return &t
}
