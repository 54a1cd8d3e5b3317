package health

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

func (ch *Checker) checkLog(view fsm.View) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		head, chain := ch.Log.Head()
		if head < view.Revision() {
			return "", fmt.Errorf("history ends at revision %d, the state is at %d: restart the agent to replay", head, view.Revision())
		}
		return fmt.Sprintf("revision %d, chain %.8s, kept from revision %d", head, chain, ch.Log.First()), nil
	}
}

// checkHistory reports lost records. They matter only for questions about the past.
func (ch *Checker) checkHistory(context.Context) (string, error) {
	if ch.Log.History() == nil {
		return "not checked; `varve log verify` reads the whole archive", nil
	}
	lost := ch.Log.History().Lost()
	message, errs := "complete, as far as it was checked", []error(nil)
	for _, l := range ch.Log.History().Awaited() {
		message = fmt.Sprintf("revisions %d to %d are being fetched from other voters", l.First, l.Last)
		if errors.Is(l.Err, log.ErrCorrupt) { // a gap; a node that has just joined lacks only the beginning
			errs = append(errs, fmt.Errorf("%s; if this lasts, check that all voters run", message))
		}
	}
	if len(lost)+len(errs) == 0 {
		return message, nil
	}
	for i, l := range lost {
		if i == maxLostNamed {
			errs = append(errs, fmt.Errorf("and %d more; `varve log verify` names the first", len(lost)-i))
			break
		}
		errs = append(errs, fmt.Errorf("revisions %d to %d are lost: %w", l.First, l.Last, l.Err))
	}
	return "", errors.Join(errs...)
}

// maxLostNamed is how many damaged places the status names.
const maxLostNamed = 4

// checkClock reports if the node's clock differs from those of most voters, or is behind the log's time.
func (ch *Checker) checkClock(context.Context) (string, error) {
	behind := ch.Log.ClockBehind()
	if behind > raftlog.ClockTolerance {
		return "", fmt.Errorf("%s behind the log's time: new events get the time of the last one; correct the clock, "+
			"or, if it is right, wait until the leader sets the log's time back (all nodes must have a version that can)",
			behind.Round(time.Millisecond))
	}
	if err := ch.Log.CheckClock(); err != nil {
		return "", err
	}
	return "not behind the log's time", nil
}

// checkProjection returns the health check that fails if the view is not in force within Timeout.
func (ch *Checker) checkProjection(view fsm.View, tables *projections.Tables) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		if err := ch.Projector.Err(); err != nil {
			return "", err
		}
		if err := ch.Projector.Wait(ctx, view.Revision()); errors.Is(err, context.DeadlineExceeded) {
			return "", fmt.Errorf("revision %d is not in force after %s; the kernel does not answer, or the node is overloaded",
				view.Revision(), Timeout)
		} else if err != nil {
			return "", err
		}
		if tables == nil {
			return "", fmt.Errorf("nothing is in force yet")
		}
		return fmt.Sprintf("revision %d in force", tables.Revision), nil
	}
}

// maxMapPressure is how full a map may be before its health check fails. In a fuller map the next change may not fit, since
// during a change the map has the old and the new rows.
const maxMapPressure = 0.9

// checkMaps reports maps that are nearly full.
func (ch *Checker) checkMaps(tables *projections.Tables) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		if tables == nil {
			return "nothing is in force yet", nil
		}
		capacity, uses, rows := ch.Kernel.Capacities(), ch.Kernel.MapUses(), tables.Need()
		for _, name := range slices.Sorted(maps.Keys(capacity)) {
			uses = append(uses, datapath.MapUse{Map: name, Used: rows[name], Room: capacity[name]})
		}
		fullest, most := "", 0.0
		var errs []error
		for _, m := range uses {
			if m.Map == "held" { // has a fixed size, and keeps rows for only two seconds; the limit for each container is enough
				continue
			}
			full := float64(m.Used) / float64(m.Room)
			if full >= most {
				fullest, most = m.Map, full
			}
			if full >= maxMapPressure {
				errs = append(errs, fmt.Errorf("map %s is %.0f%% full, %d of %d rows; raise its size with %s",
					m.Map, 100*full, m.Used, m.Room, datapath.SizeFlag(m.Map)))
			}
		}
		if len(errs) > 0 {
			return "", errors.Join(errs...)
		}
		return fmt.Sprintf("fullest is %s, %.0f%%", fullest, 100*most), nil
	}
}

// checkShares lists the endpoints that have used up a share. It does not fail, since other endpoints are not affected.
func (ch *Checker) checkShares(context.Context) (string, error) {
	var all []string
	for _, o := range ch.Overuses() {
		all = append(all, o.Endpoint+" "+o.String())
	}
	if len(all) == 0 {
		return "no container has used up its share", nil
	}
	return socket.Warning + strings.Join(all, "; "), nil
}

// checkEndpoints names an endpoint that is not ready. It does not fail, since a container can cause this, for
// example if it ends before its endpoint is deleted.
func (ch *Checker) checkEndpoints(view fsm.View) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		var ready, bad int
		var first string
		for _, ep := range ch.Local.Of(view) {
			state := ch.Endpoints.State(ep.Ref)
			if state == "ready" {
				ready++
				continue
			}
			bad++
			if bad == 1 {
				first = ep.Ref.String() + ": " + state
			}
		}
		if bad > 0 {
			return socket.Warning + fmt.Sprintf("%d ready, %d not; %s", ready, bad, first), nil
		}
		return fmt.Sprintf("%d ready", ready), nil
	}
}

// checkFirewalls checks that containers can reach machines outside the node. Its message names the firewall
// chains to which varve has added rules for this.
func (ch *Checker) checkFirewalls(context.Context) (string, error) {
	admitted, err := ch.Firewalls()
	if err != nil {
		return "", err
	}
	if len(admitted) == 0 {
		return "no other firewall drops packets of containers", nil
	}
	return "varve added rules that accept containers' packets in " + strings.Join(admitted, ", "), nil
}
