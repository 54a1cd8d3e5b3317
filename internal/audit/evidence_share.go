package audit

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/verdict/finding"
)

// This file says which share of a workload's attempts fails, and what the failing ones have in common.

const (
	// sharePeriod is the longest time over which a share is taken.
	sharePeriod = int64(time.Hour)
	// An intermittent failure counts if it hits one in rarestFailure attempts. Clients and networks always lose a few.
	rarestFailure = 50
	// lastAnswerSlack is how long after the first failure a path may still have answered, and count as failing completely.
	lastAnswerSlack = int64(2 * time.Second)
)

// sharePath leads from the pods on a node, or from the pod of the question, to one server.
type sharePath struct {
	node   string
	own    bool
	server server
}

// pathAttempts are those on a path since the failure began.
type pathAttempts struct {
	answered, failed flows.Tally
	stalled          uint64
}

func (a pathAttempts) failures() uint64 { return a.failed.Count + a.stalled }

func (a pathAttempts) successes() uint64 { return a.answered.Count - min(a.stalled, a.answered.Count) }

// askForShare counts the attempts since the failure began, if some of them were answered.
func (s *SeenEvidence) askForShare(ctx context.Context, source EvidenceSource) {
	sinceNS := s.failingSince()
	answeredSince := func(r row) bool { return r.role == roleCurrent && r.Answered.LastNS > sinceNS+enforceTime }
	failedSince := func(r row) bool {
		return r.role == roleCurrent && max(r.Refused.LastNS, r.Unanswered.LastNS, r.Dropped.LastNS, r.Stalled.LastNS) >= sinceNS
	}
	if sinceNS == 0 || !slices.ContainsFunc(s.rows, answeredSince) || !slices.ContainsFunc(s.rows, failedSince) {
		return
	}
	query, _ := s.query()
	query.FromNS, query.Patient = max(sinceNS, s.q.UntilNS-sharePeriod), false
	var rows []row
	for _, r := range source(ctx, query) {
		for _, g := range r.Groups {
			if s.servers.roleOf(g, s.q.View) == roleCurrent {
				rows = append(rows, row{EvidenceGroup: g, node: r.Node})
			}
		}
	}
	s.share = shareOf(s.attemptsByPath(rows, query.FromNS), sinceNS, s.q.Answer.From.String())
	if s.q.Answer.From.Endpoint == nil { // the nodes are those of the servers
		s.share.Client, s.share.Nodes = "", nil
	}
	if s.share.Failed*rarestFailure < s.share.Total {
		s.intermittentNS = 0
	}
	hasPattern := s.share.Client != "" || len(s.share.Nodes)+len(s.share.Servers) > 0
	if !hasPattern && slices.ContainsFunc(rows, func(r row) bool { return r.Stalled.Count > 0 }) {
		s.share = finding.Partial{} // the last connections may be stalling already, and would count as successes
	}
}

// failingSince returns when connections began to fail or to be denied; 0 if none is.
func (s *SeenEvidence) failingSince() (ns int64) {
	if s.q.Answer.Refused() {
		return s.q.SinceNS
	}
	for _, f := range s.failures() {
		ns = earlier(ns, f.sinceNS)
	}
	return ns
}

// attemptsByPath counts each attempt once. The client's node knows its result; the server's node may add a stall or a drop.
func (s *SeenEvidence) attemptsByPath(rows []row, fromNS int64) map[sharePath]pathAttempts {
	recent := func(t flows.Tally) flows.Tally {
		if t.LastNS < fromNS {
			return flows.Tally{}
		}
		return t
	}
	all := map[sharePath]pathAttempts{}
	failedAt, stalledAt := map[server]bool{}, map[server]bool{}
	for _, r := range rows {
		if to := serverAt(r.Pod, r.Server); !r.AtServer {
			failedAt[to] = failedAt[to] || recent(r.Refused).Count+recent(r.Unanswered).Count > 0
			stalledAt[to] = stalledAt[to] || recent(r.Stalled).Count > 0
		}
	}
	for _, r := range rows {
		p := sharePath{r.node, r.Own, serverAt(r.Pod, r.Server)}
		a := all[p]
		if r.AtServer {
			if !stalledAt[p.server] {
				chargeStalls(all, rows, r, recent(r.Stalled).Count)
			}
			continue
		}
		a.answered.Add(recent(r.Answered))
		a.failed.Add(recent(r.Refused))
		a.stalled += recent(r.Stalled).Count
		if s.expectsReply(r) {
			a.failed.Add(recent(r.Unanswered))
		}
		isAtServer := s.servers.endpoints[p.server] != nil && s.servers.endpoints[p.server].Node == r.node
		if !isAtServer || !failedAt[p.server] {
			a.failed.Add(recent(r.Dropped))
		}
		all[p] = a
	}
	return all
}

// chargeStalls gives the stalls that a server's node has seen to a path from another node.
func chargeStalls(all map[sharePath]pathAttempts, rows []row, atServer row, count uint64) {
	for _, r := range rows {
		sameEnds := r.Own == atServer.Own && r.Server == atServer.Server
		if sameEnds && !r.AtServer && r.node != atServer.node {
			p := sharePath{r.node, r.Own, serverAt(r.Pod, r.Server)}
			a := all[p]
			a.stalled += count
			all[p] = a
			return
		}
	}
}

// shareOf names a client or some servers only if all their attempts fail, and no others. pod is that of the question.
func shareOf(all map[sharePath]pathAttempts, sinceNS int64, pod string) (f finding.Partial) {
	var failing, healthy []sharePath
	complete := true
	for p, a := range all {
		f.Failed += a.failures()
		f.Total += a.failures() + a.successes()
		switch {
		case a.failed.Count > 0 && a.answered.LastNS < min(a.failed.LastNS, sinceNS+lastAnswerSlack), a.stalled > a.successes():
			failing = append(failing, p)
		case a.failures() > 0:
			complete = false
		case a.answered.LastNS > sinceNS+lastAnswerSlack:
			healthy = append(healthy, p)
		}
	}
	if complete && len(healthy) == 0 {
		return finding.Partial{}
	}
	if !complete {
		return f
	}
	nodes, servers := map[string]bool{}, map[server]bool{}
	onlyOwn := true
	for _, p := range failing {
		nodes[p.node], servers[p.server] = true, true
		onlyOwn = onlyOwn && p.own
	}
	spares := func(hit func(sharePath) bool) bool { return !slices.ContainsFunc(healthy, hit) }
	byNode := spares(func(p sharePath) bool { return nodes[p.node] })
	byPod := onlyOwn && spares(func(p sharePath) bool { return p.own })
	byServer := spares(func(p sharePath) bool { return servers[p.server] })
	byBoth := !byNode && !byPod && !byServer && spares(func(p sharePath) bool { return nodes[p.node] && servers[p.server] })
	if byNode || byBoth {
		f.Nodes = slices.Sorted(maps.Keys(nodes))
	} else if byPod {
		f.Client = pod
	}
	if byServer || byBoth {
		f.Servers = namesOf(servers)
	}
	return f
}

func namesOf(servers map[server]bool) (all []finding.Finding) {
	names := map[string]bool{}
	for s := range servers {
		names[cmp.Or(s.pod, s.addr.String())] = true
	}
	for _, name := range slices.Sorted(maps.Keys(names)) {
		all = append(all, finding.FailingServer{Server: name})
	}
	return all
}
