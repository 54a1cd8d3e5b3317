package audit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict"
)

// SeveralNodes stands in a [ShareKey] for the nodes of the pods that a summary has joined.
const SeveralNodes = "*"

// joinedPods returns the ends at which a row of a summary has several pods.
func (r *replayRun) joinedPods(f *flowCount) (ends flows.Varies) {
	if f.spread.Varies == 0 {
		return 0
	}
	if r.parties.all[f.src].name != "" {
		ends |= flows.VariesSrc
	}
	if r.parties.all[f.dst].name != "" {
		ends |= flows.VariesDst
	}
	return ends & f.spread.Varies
}

// variesAt has the end of a row whose policy decides each direction.
var variesAt = [2]flows.Varies{flows.VariesSrc, flows.VariesDst}

// sibling is a pod of the newest state.
type sibling struct {
	*fsm.Endpoint
	kind     podKind
	numbered bool // as in a StatefulSet, which gives a new pod the name of an old one
}

// podKind is equal for pods that no policy can tell apart.
type podKind struct {
	identity, traits uint32
	local            bool
}

// siblings returns the pods of a workload in the newest state.
func (r *replayRun) siblings(pod string) []sibling {
	if r.now.workloads == nil {
		r.now.workloads = map[string][]sibling{}
		r.now.identities = map[string]uint32{}
		for _, p := range r.parties.all {
			if other, ok := r.now.identities[p.name]; ok && other != p.identity {
				p.identity = 0
			}
			r.now.identities[p.name] = p.identity
			r.now.workloads[workload.NameOf(p.name)] = nil
		}
		for e := range r.now.view.AllEndpoints() {
			name := workload.NameOf(e.Ref.String())
			if pods, wanted := r.now.workloads[name]; wanted {
				kind := podKind{e.Identity, flows.ContextTraits(r.now.view, e), e.Node == r.node}
				numbered := strings.HasSuffix(strings.TrimRight(e.Ref.Name, "0123456789"), "-")
				r.now.workloads[name] = append(pods, sibling{e, kind, numbered})
			}
		}
	}
	return r.now.workloads[workload.NameOf(pod)]
}

// mayBeIn reports whether the pod may have been one of those of a row, whose example was another endpoint.
func (s sibling) mayBeIn(f *flowCount, identity uint32, example *fsm.Endpoint, node string) bool {
	if s.Created > f.revision && s.numbered {
		return true
	}
	since := max(f.revision, s.Created)
	switch {
	case s.Created > f.lastRevision, s.kind.local != (example.Node == node):
		return false
	case s.Identity != identity:
		return s.IdentityRevision > since
	}
	return s.Revision > since || slices.Equal(s.NamedPorts, example.NamedPorts)
}

// alike reports whether two endpoints would get the same verdicts now.
func (p *present) alike(a, b *fsm.Endpoint) bool {
	if a.Node != b.Node {
		x, hasX := p.view.Node(a.Node)
		y, hasY := p.view.Node(b.Node)
		if !hasX || !hasY {
			return false
		}
		if x.AuditMode != y.AuditMode || x.Enforcement != y.Enforcement {
			return false
		}
	}
	sameSettings := a.AuditMode == b.AuditMode && a.ServiceAccount == b.ServiceAccount
	return sameSettings && maps.Equal(a.Labels, b.Labels) && slices.Equal(a.NamedPorts, b.NamedPorts)
}

// formerSuffix makes the name of a pod as it was. No real pod has it.
const formerSuffix = "~"

// podsNow returns parties for all that the pods at one end of a row may have become. They were alike when the row was
// recorded. The first party is the example.
func (r *replayRun) podsNow(f *flowCount, direction int) []uint32 {
	party := [2]uint32{f.src, f.dst}[direction]
	out := []uint32{party}
	if r.joinedPods(f)&variesAt[direction] == 0 {
		return out
	}
	end, was := r.parties.all[party], r.now.endpoints[party]
	if was.Endpoint == nil {
		return out
	}
	is, exists := r.now.view.Endpoint(was.Ref)
	siblings := r.siblings(end.name)
	goneWithOneIdentity := !exists && r.now.identities[end.name] != 0
	unchanged := (exists && r.now.alike(is, was.Endpoint)) || goneWithOneIdentity
	// Two of each kind, since the first may be the pod at the other end.
	taken := map[podKind]int{}
	for _, s := range siblings {
		if s.mayBeIn(f, end.identity, was.Endpoint, r.node) && taken[s.kind] < 2 {
			taken[s.kind]++
			if !unchanged || !r.now.alike(s.Endpoint, was.Endpoint) {
				out = append(out, r.parties.of(flowEnd{addr: end.addr, name: s.Ref.String(), identity: end.identity}))
			}
		}
	}
	if unchanged {
		return out
	}
	// Pods that are gone count as they were recorded.
	was.Endpoint = new(*was.Endpoint)
	was.Ref.Name = fmt.Sprint(was.Ref.Name, formerSuffix, party)
	end.name = was.Ref.String()
	former := r.parties.of(end)
	r.now.endpoints = append(r.now.endpoints, make([]recordedEndpoint, len(r.parties.all)-len(r.now.endpoints))...)
	r.now.endpoints[former] = was
	return append(out, former)
}

// evaluateRowNow is [replayRun.evaluateNow] for all flows that a row may have.
func (r *replayRun) evaluateRowNow(f *flowCount) (q *verdict.Question, found flowResult, err error) {
	clients, servers := r.podsNow(f, 0), r.podsNow(f, 1)
	for i := range len(clients) * len(servers) {
		variant := *f
		variant.src, variant.dst = clients[i%len(clients)], servers[i/len(clients)]
		if i > 0 && r.parties.all[variant.src].name == r.parties.all[variant.dst].name {
			continue
		}
		asked, other, err := r.evaluateNow(&variant)
		if err == nil {
			err = r.doubtRow(&variant, asked, &other, r.evaluateNow)
		}
		if err != nil {
			return nil, found, err
		}
		if i == 0 {
			q, found = asked, other
			continue
		}
		found.leaveUndecided(&other, missingPods)
	}
	return q, found, nil
}

func (p *present) isAudited(s sibling) bool {
	n, ok := p.view.Node(s.Node)
	return s.AuditMode || (ok && n.AuditMode)
}
