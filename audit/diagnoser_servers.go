package audit

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/audit/internal/trial"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/evidence"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

// A trial may send a connection to a port on which nothing listens. This file says what is known of that.

// mayListen reports whether the servers of an allowed connection may answer.
func (d *diagnoser) mayListen(a *verdict.Answer) bool {
	backends := evidence.Backends(a)
	if d.avoidsServers {
		in := d.q.inquiry
		return !slices.ContainsFunc(backends, in.report.IsWrongServer) && slices.ContainsFunc(backends, func(b *verdict.Answer) bool {
			return in.seen.LastResult(b) == evidence.Answered
		})
	}
	return !slices.ContainsFunc(backends, d.hasGivenUp)
}

// isMoved reports whether a trial sends connections to a port of a pod which they do not go to now, and the pod has not answered there.
func (d *diagnoser) isMoved(b *verdict.Answer) bool {
	answered := d.q.inquiry != nil && d.q.inquiry.seen.PodHasAnswered(b)
	return b.To.Endpoint != nil && len(d.ports) > 0 && !slices.Contains(d.ports, b.Port) && !answered
}

// hasGivenUp reports whether that port is one which the pod's workload declared earlier, and does not declare any more.
func (d *diagnoser) hasGivenUp(b *verdict.Answer) bool {
	if !d.isMoved(b) {
		return false
	}
	e := b.To.Endpoint
	declares := func(traits *eventpb.EndpointUpdated) bool {
		return slices.ContainsFunc(traits.NamedPorts, func(p *eventpb.NamedPort) bool { return p.Port == uint32(b.Port) })
	}
	return !declares(trial.Traits(e)) && slices.ContainsFunc(d.changes, func(c *trial.Change) bool {
		return c.Pod != nil && trial.Lineage(c.Pod.Ref) == trial.Lineage(e.Ref) && declares(c.Pod.Before)
	})
}

// listenNote returns a sentence if a remedy sends connections to a server that may not listen.
func (d *diagnoser) listenNote(after fsm.View) string {
	a, err := d.ask(after)(d.q)
	if err != nil || d.q.inquiry == nil {
		return ""
	}
	for _, b := range evidence.Backends(a) {
		if d.q.inquiry.seen.LastResult(b) == evidence.Refused {
			return fmt.Sprintf(" That assumes that %s listens on port %d. The last connection there was refused.", b.To, b.Port)
		}
		if d.isMoved(b) && d.q.workedAt() != 0 && b.To.Endpoint.Created > d.q.workedAt() {
			return fmt.Sprintf(" That assumes that %s listens on port %d. It is newer than the last connection that worked.", b.To, b.Port)
		}
	}
	return ""
}
