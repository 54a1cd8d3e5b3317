package audit

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/internal/audit/trial"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// A trial may send a connection to a port on which nothing listens. This file says what is known of that.

// mayListen reports whether the servers of an allowed connection may answer.
func (d *diagnoser) mayListen(a *verdict.Answer) bool {
	backends := verdict.Backends(a)
	if d.avoidsServers {
		in := d.in
		return !slices.ContainsFunc(backends, in.report.IsWrongServer) && slices.ContainsFunc(backends, func(b *verdict.Answer) bool {
			return in.seen.LastResult(b) == Answered
		})
	}
	return !slices.ContainsFunc(backends, d.hasGivenUp)
}

// isMoved reports whether a trial sends connections to a port of a pod which they do not go to now, and the pod has not answered there.
func (d *diagnoser) isMoved(b *verdict.Answer) bool {
	answered := d.in != nil && d.in.seen.PodHasAnswered(b)
	otherPort := len(d.ports) > 0 && !slices.Contains(d.ports, b.Port)
	return b.To.Endpoint != nil && otherPort && !answered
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

// listenNotes says if a remedy sends connections to a server that may not listen. a is the answer after it.
func (d *diagnoser) listenNotes(a *verdict.Answer) []finding.Finding {
	if d.in == nil {
		return nil
	}
	for _, b := range verdict.Backends(a) {
		if d.in.seen.LastResult(b) == Refused {
			return finding.Of(aboutServer(finding.AssumesRefuser, b))
		}
		if d.isMoved(b) && d.in.workedAt() != 0 && b.To.Endpoint.Created > d.in.workedAt() {
			return finding.Of(aboutServer(finding.AssumesNewer, b))
		}
	}
	return nil
}

func aboutServer(kind finding.Kind[finding.Listener], a *verdict.Answer) finding.Finding {
	return finding.Listener{Kind: kind, Server: a.To.String(), Port: fmt.Sprint(a.Port)}
}
