package audit

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/flowcontext"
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
	kind podKind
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
		for _, p := range r.parties.all {
			r.now.workloads[flows.Workload(p.name)] = nil
		}
		for e := range r.now.view.AllEndpoints() {
			name := flows.Workload(e.Ref.String())
			if pods, wanted := r.now.workloads[name]; wanted {
				r.now.workloads[name] = append(pods, sibling{e, podKind{e.Identity, flowcontext.Traits(r.now.view, e), e.Node == r.node}})
			}
		}
	}
	return r.now.workloads[flows.Workload(pod)]
}

// mayBeIn reports whether the pod may have been one of those of a row, whose example was another endpoint.
func (s sibling) mayBeIn(f *flowCount, identity uint32, example *fsm.Endpoint, node string) bool {
	if s.Created > f.revision && strings.HasSuffix(strings.TrimRight(s.Ref.Name, "0123456789"), "-") {
		return true // a StatefulSet gives a new pod the name of an old one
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
	// Two of each kind, since the first may be the pod at the other end.
	taken := map[podKind]int{}
	for _, s := range r.siblings(end.name) {
		if (s.Ref == was.Ref || s.mayBeIn(f, end.identity, was.Endpoint, r.node)) && taken[s.kind] < 2 {
			taken[s.kind]++
			out = append(out, r.parties.of(flowEnd{addr: end.addr, name: s.Ref.String(), identity: end.identity}))
		}
	}
	is, ok := r.now.view.Endpoint(was.Ref)
	if ok && is.Node == was.Node && is.AuditMode == was.AuditMode && is.ServiceAccount == was.ServiceAccount &&
		maps.Equal(is.Labels, was.Labels) && slices.Equal(is.NamedPorts, was.NamedPorts) {
		if len(taken) <= 1 {
			return out[:1]
		}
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
func (r *replayRun) evaluateRowNow(f *flowCount) (q *verdict.Question, found finding, err error) {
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
		found.doubt(&other, missingPods)
	}
	return q, found, nil
}

func (p *present) isAudited(s sibling) bool {
	n, ok := p.view.Node(s.Node)
	return s.AuditMode || ok && n.AuditMode
}
