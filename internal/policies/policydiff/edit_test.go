package policydiff_test

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/testkit/genpolicy"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

func inNamespace(name string) *eventpb.Requirement {
	return &eventpb.Requirement{Key: "k8s:" + policy.KeyNamespace, Operator: eventpb.Requirement_IN, Values: []string{name}}
}

func clusterwide(name string, spec *eventpb.PolicySpec) *eventpb.PolicySet {
	return &eventpb.PolicySet{
		Ref: &eventpb.PolicyRef{Kind: eventpb.PolicyKind_CILIUM_CLUSTERWIDE_NETWORK_POLICY, Name: name}, Specs: []*eventpb.PolicySpec{spec},
	}
}

// drawEdit returns policies for the namespace ns, before and after one edit, and the ports of the edited rule.
func drawEdit(t *rapid.T) (sides [2][]*eventpb.PolicySet, edited []*eventpb.Port) {
	sides[0] = drawPolicies(t)
	if len(sides[0]) == 0 {
		t.Skip("nothing to edit")
	}
	// With few policies, more edits decide a verdict.
	sides[0] = rapid.SliceOfNDistinct(rapid.SampledFrom(sides[0]), 1, min(3, len(sides[0])), rapid.ID).Draw(t, "chosen")
	var selectors []*eventpb.Selector
	var peers []*eventpb.Peer
	var ports []*eventpb.Port
	for _, set := range sides[0] {
		for _, spec := range set.Specs {
			if !spec.SelectsNodes {
				spec.Subject.Requirements = append(spec.Subject.Requirements, inNamespace("ns"))
				selectors = append(selectors, spec.Subject)
			}
			for _, r := range slices.Concat(spec.Ingress, spec.Egress, spec.IngressDeny, spec.EgressDeny) {
				peers, ports = append(peers, r.Peers...), append(ports, r.Ports...)
			}
		}
		sides[1] = append(sides[1], proto.CloneOf(set))
	}
	set := rapid.SampledFrom(sides[1]).Draw(t, "policy")
	spec := rapid.SampledFrom(set.Specs).Draw(t, "spec")
	lists := slices.DeleteFunc([]*[]*eventpb.Rule{&spec.Ingress, &spec.Egress, &spec.IngressDeny, &spec.EgressDeny},
		func(l *[]*eventpb.Rule) bool { return len(*l) == 0 })
	if len(lists) == 0 {
		t.Skip("no rule")
	}
	list := rapid.SampledFrom(lists).Draw(t, "section")
	i := rapid.IntRange(0, len(*list)-1).Draw(t, "rule")
	r := (*list)[i]
	edited = slices.Clone(r.Ports)
	switch edit := rapid.IntRange(0, 8).Draw(t, "edit"); {
	case edit == 0 && len(peers) > 0:
		r.AnyPeer, r.Peers = false, append(r.Peers, rapid.SampledFrom(peers).Draw(t, "peer"))
	case edit == 1 && len(ports) > 0:
		r.NoPort, r.Ports = false, append(r.Ports, rapid.SampledFrom(ports).Draw(t, "port"))
	case edit == 2 && len(r.Peers) > 0:
		r.Peers = r.Peers[1:]
	case edit == 3 && len(r.Ports) > 0:
		r.Ports = r.Ports[1:]
	case edit == 4 && !spec.SelectsNodes:
		spec.Subject = rapid.SampledFrom(selectors).Draw(t, "subject")
	case edit == 5 && spec.Tier != 0:
		spec.Priority = uint32(rapid.IntRange(0, 3).Draw(t, "priority"))
		slices.Reverse(*list)
	case edit == 5 && len(spec.Ingress) > 0:
		spec.DefaultDenyIngress = !spec.DefaultDenyIngress
	case edit == 6 && spec.Tier == 0:
		spec.Audit = !spec.Audit
	default:
		*list = slices.Delete(*list, i, i+1)
	}
	if _, err := policy.Compile(set); err != nil {
		t.Skip("the edit is invalid")
	}
	return sides, append(edited, r.Ports...)
}

func compareSides(
	t *rapid.T, pods []*eventpb.EndpointCreated, sets [2][]*eventpb.PolicySet, knownOnly, complete bool, more ...policydiff.Peer,
) *policydiff.Result {
	in := inputOf([2]*cluster{newCluster(t, pods, sets[0]), newCluster(t, pods, sets[1])})
	in.Peers = slices.DeleteFunc(append(in.Peers, more...), func(p policydiff.Peer) bool { return p.Forms[1] == nil })
	in.KnownOnly, in.Complete = knownOnly, complete
	r, err := policydiff.Compare(policydiff.WithWitnesses(in, 24))
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// If the result is silent, no verdict changes: not for pods that the input lacks, nor beside policies that it lacks.
func TestSilenceIsRight(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sets, edited := drawEdit(t)
		pods := []*eventpb.EndpointCreated{drawPod(t, 0)}
		r := compareSides(t, pods, sets, rapid.Bool().Draw(t, "known only"), rapid.Bool().Draw(t, "complete"))
		if len(r.Changes)+len(r.Gaps) > 0 {
			return
		}
		ends := []string{nodeAddr.String()}
		for i := 1; i < 4; i++ {
			pods, ends = append(pods, drawPod(t, i)), append(ends, fmt.Sprint("ns/pod", i))
		}
		ends = append(ends, rapid.SliceOfN(rapid.SampledFrom(genpolicy.Addrs), 2, 2).Draw(t, "addresses")...)
		questions := []verdict.Question{{Protocol: policydiff.OtherProtocols}}
		ask := func(protocol, port uint32) {
			q, r := verdict.Question{Protocol: uint8(protocol), Port: uint16(max(port, 1))}, rapid.SampledFrom(requests).Draw(t, "request")
			if q.Protocol == policy.ProtoTCP {
				q.Request = &policy.HTTPRequest{Method: r[0], Path: r[1], Host: "x", Header: func(string) []string { return nil }}
			}
			if !slices.ContainsFunc(questions, func(o verdict.Question) bool { return o.Protocol == q.Protocol && o.Port == q.Port }) {
				questions = append(questions, q)
			}
		}
		for _, p := range edited {
			ask(p.Protocol, p.First)
			for _, pod := range pods[1:] {
				for _, named := range pod.GetNamedPorts() {
					if named.Name == p.Name && named.Protocol == p.Protocol {
						ask(p.Protocol, named.Port)
					}
				}
			}
		}
		name := rapid.SampledFrom(append([]string{""}, dnsNames...)).Draw(t, "name")
		nobody, everybody := []*eventpb.Rule{{}}, []*eventpb.Rule{{AnyPeer: true}}
		for _, spec := range []*eventpb.PolicySpec{
			{Ingress: nobody}, {Ingress: nobody, DefaultDenyIngress: true},
			{Egress: nobody, DefaultDenyEgress: true}, {Ingress: everybody, Egress: everybody},
		} {
			if len(r.Refused) > 0 && len(spec.Ingress) > 0 && spec.Ingress[0].AnyPeer { // a complete input lacks no such policy
				continue
			}
			spec.Subject = &eventpb.Selector{}
			more := clusterwide("more", spec)
			sides := [2]*cluster{newCluster(t, pods, append(slices.Clip(sets[0]), more)), newCluster(t, pods, append(slices.Clip(sets[1]), more))}
			for i, from := range ends {
				for j, to := range ends {
					for k := 0; i != j && min(i, j) < 4 && k < len(questions); k++ {
						q := questions[k]
						if j >= 4 && i > 0 && name != "" {
							q.ExtraLearned = []verdict.LearnedAddress{{Name: name, Addr: netip.MustParseAddr(to), ExpiresNS: fsm.UntilClosed}}
						}
						was, _, _ := sides[0].passes(t, from, to, q)
						if is, _, _ := sides[1].passes(t, from, to, q); is != was {
							t.Fatalf("beside %v: %s -> %s, %d/%d: allowed %v, then %v\nold: %v\nnew: %v",
								spec, from, to, q.Port, q.Protocol, was, is, sets[0], sets[1])
						}
					}
				}
			}
		}
	})
}

// facts returns what a result says about each pair of parties, and what it leaves undecided.
func facts(r *policydiff.Result) map[string]bool {
	all := map[string]bool{}
	for _, c := range r.Changes {
		for from := range c.From.All() {
			for to := range c.To.All() {
				if from != to || !r.Peers[from].Single {
					all[fmt.Sprintln(c.Kind, r.Peers[from].Name, "->", r.Peers[to].Name, c.Name, c.PortsText(), c.Before, c.After, c.If)] = true
				}
			}
		}
	}
	for _, f := range r.Gaps {
		text := f.Name + ": " + f.Detail
		all[text] = true
	}
	return all
}

// What one edit reports is still reported beside a new policy, or a new workload, in another namespace.
func TestRowsSurviveAnUnrelatedEdit(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		sets, _ := drawEdit(t)
		pods, knownOnly := []*eventpb.EndpointCreated{drawPod(t, 0), drawPod(t, 1)}, rapid.IntRange(0, 4).Draw(t, "known only") == 4
		alone := facts(compareSides(t, pods, sets, knownOnly, false))
		far := &eventpb.Selector{Requirements: []*eventpb.Requirement{inNamespace("far")}}
		rules := []*eventpb.Rule{{
			Peers: []*eventpb.Peer{{Peer: &eventpb.Peer_Endpoints{Endpoints: far}}, {Peer: &eventpb.Peer_Entity{Entity: "world"}}},
			Ports: []*eventpb.Port{{Protocol: 6, First: 2, Last: 2}, {Protocol: 6, Name: "far"}},
		}}
		sets[1] = append(sets[1], clusterwide("far", &eventpb.PolicySpec{Subject: far, Ingress: rules, DefaultDenyIngress: true}))
		var more []policydiff.Peer
		if !knownOnly && rapid.Bool().Draw(t, "a new workload") {
			f := &policydiff.Form{Labels: policy.EndpointLabels("default", "far", nil, map[string]string{"name": "far"}, "")}
			more = append(more, policydiff.Peer{Name: "far/new", Namespace: "far", Kind: policydiff.Workload, Forms: [2]*policydiff.Form{nil, f}})
		}
		beside := facts(compareSides(t, pods, sets, knownOnly, false, more...))
		for _, fact := range slices.Sorted(maps.Keys(alone)) {
			if !beside[fact] {
				t.Fatalf("the second edit hides: %s\nold: %v\nnew: %v", fact, sets[0], sets[1])
			}
		}
	})
}
