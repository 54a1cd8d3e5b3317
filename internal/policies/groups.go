package policies

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The code in groups*.go keeps the log up to date about groups of machines outside of the cluster that policies name.
// The leader asks a provider, such as AWS, and appends the changes, so that all nodes have the same members.

// GroupProvider knows the members of groups.
type GroupProvider interface {
	// Machines returns all addresses of a group, with the machine that has each. An error means that the
	// answer is incomplete. An empty group is no error.
	Machines(ctx context.Context, g *policy.Group) (map[netip.Addr]string, error)
	// Interval is how often to ask again.
	Interval() time.Duration
}

// GroupFollower updates the groups in the log while this node is the leader.
type GroupFollower struct {
	Log interface {
		log.Appender
		View() fsm.View
	}
	IsLeader      func() bool
	Cluster, Node string
	AWS, File     GroupProvider // if nil, the log records that such groups have no provider
	Logger        *slog.Logger
}

const (
	// pollInterval is how often the leader checks which groups policies name.
	pollInterval = 500 * time.Millisecond
	// askTimeout is the timeout for one refresh, with all pages and retries.
	askTimeout = time.Minute
	// maxMembers is how many addresses one event can change. A larger change needs several events.
	maxMembers = 4096
	// maxGroupMembers is how many addresses the log takes for a group.
	maxGroupMembers = 32768
)

// Run updates the groups until ctx ends.
func (f *GroupFollower) Run(ctx context.Context) {
	due := map[string]time.Time{} // when to refresh each group, by its id
	for range timing.Ticks(ctx, pollInterval) {
		if f.IsLeader() {
			f.refreshDue(ctx, due)
		} else {
			clear(due)
		}
	}
}

var withGroups = index.Policies(func(p *fsm.Policy) bool {
	return p.RefersTo(func(peer *policy.Peer) bool { return peer.Group != nil })
})

func (f *GroupFollower) refreshDue(ctx context.Context, due map[string]time.Time) {
	view := f.Log.View()
	wanted := map[string]*policy.Group{}
	for _, p := range withGroups.In(view) {
		p.RefersTo(func(peer *policy.Peer) bool {
			if peer.Group != nil {
				wanted[peer.Group.ID()] = peer.Group
			}
			return false
		})
	}
	for id, g := range wanted {
		if time.Now().Before(due[id]) || ctx.Err() != nil {
			continue
		}
		due[id] = time.Now().Add(f.refresh(ctx, g))
	}
	for g := range view.Groups() {
		if _, ok := wanted[g.ID]; !ok {
			delete(due, g.ID)
			if err := f.append(ctx, &eventpb.Event{Payload: &eventpb.Event_GroupForgotten{GroupForgotten: &eventpb.GroupForgotten{Id: g.ID}}}); err != nil && ctx.Err() == nil {
				f.Logger.Warn("cannot remove a group that no policy names from the log; trying again", "group", g.Group, "error", err)
			}
		}
	}
}

// refresh updates a group in the log, and returns how long to wait until the next refresh.
func (f *GroupFollower) refresh(ctx context.Context, g *policy.Group) time.Duration {
	ask, what := f.AWS, "AWS"
	if g.File != "" {
		ask, what = f.File, "file"
	}
	again := time.Minute
	var now map[netip.Addr]string
	err := fmt.Errorf("the agents have no provider of the kind %s", what)
	if ask != nil {
		again = ask.Interval()
		asking, cancel := context.WithTimeout(ctx, askTimeout)
		now, err = ask.Machines(asking, g)
		cancel()
	}
	if ctx.Err() != nil {
		return again
	}
	if err != nil {
		f.Logger.Warn("cannot refresh the machines of a group; the last answer stays in force", "group", g, "error", err)
	}
	if aws, ok := ask.(*AWS); ok && len(g.SecurityGroupIDs)+len(g.SecurityGroupNames) > 0 && now != nil && aws.Limited() != nil {
		f.Logger.Warn("the machines of a group may be incomplete", "group", g, "error", aws.Limited())
		keepInterfaces(f.Log.View(), g, now)
	}
	for _, c := range groupChanges(f.Log.View(), g, now, err) {
		if err := f.append(ctx, &eventpb.Event{Payload: &eventpb.Event_GroupChanged{GroupChanged: c}}); err != nil && ctx.Err() == nil {
			f.Logger.Warn("cannot record the machines of a group; trying again", "group", g, "error", err)
			return pollInterval
		}
	}
	return again
}

func (f *GroupFollower) append(ctx context.Context, e *eventpb.Event) error {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "agent:" + f.Node}
	e.Origin = &eventpb.Origin{Cluster: f.Cluster, Node: f.Node}
	_, err := log.AppendOne(ctx, f.Log, e)
	return err
}

// groupChanges returns the events that update a group in the log to the provider's answer. There are none if
// nothing changed. An error of the provider is recorded only once.
func groupChanges(view fsm.View, g *policy.Group, now map[netip.Addr]string, failed error) (out []*eventpb.GroupChanged) {
	old, known := view.Group(g.ID())
	if !known {
		old = &fsm.Group{}
	}
	event := func() *eventpb.GroupChanged { return &eventpb.GroupChanged{Id: g.ID(), Group: g.PB()} }
	if failed == nil && len(now) > maxGroupMembers {
		failed = fmt.Errorf("%d addresses, at most %d are allowed; split the group", len(now), maxGroupMembers)
	}
	if failed != nil {
		if known && old.Failure != "" {
			return nil
		}
		e := event()
		e.Failure = sanitize(failed.Error(), 512)
		return []*eventpb.GroupChanged{e}
	}
	type change struct {
		addr netip.Addr
		to   string
		gone bool
	}
	var all []change
	for _, m := range old.Members {
		if _, stays := now[m.Addr]; !stays {
			all = append(all, change{m.Addr, "", true})
		}
	}
	removed := len(all) // they come first, so that a full group has room for the others
	for a, machine := range now {
		machine = sanitize(machine, 128)
		if m, had := old.Member(a); !had || m.Machine != machine {
			all = append(all, change{a, machine, false})
		}
	}
	slices.SortFunc(all[removed:], func(a, b change) int { return a.addr.Compare(b.addr) })
	for some := range slices.Chunk(all, maxMembers) {
		e := event()
		for _, c := range some {
			if c.gone {
				e.Removed = append(e.Removed, c.addr.AsSlice())
			} else {
				e.Members = append(e.Members, &eventpb.GroupMember{Address: c.addr.AsSlice(), Machine: c.to})
			}
		}
		out = append(out, e)
	}
	if len(out) == 0 && (!known || old.Failure != "") {
		out = append(out, event())
	}
	return out
}

// sanitize makes a text valid for the log: printable, and at most this many bytes long.
func sanitize(s string, most int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return ' '
	}, strings.ToValidUTF8(s, "?"))
	for len(s) > most {
		r := []rune(s)
		s = string(r[:len(r)-1-(len(s)-most)/4])
	}
	return s
}
