package policydiff_test

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/testkit/genpolicy"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

const podCount = 3

var (
	nodeAddr = netip.MustParseAddr("172.16.0.2")
	dnsNames = []string{"a.io.", "x.a.io.", "x.y.b.io.", "c.org."}
	requests = [][2]string{{"GET", "/a/b"}, {"POST", "/a/b"}, {"GET", "/c"}, {"PUT", "/a/c"}}
	http     = []*eventpb.HttpRule{{Method: "GET"}, {Path: "/a/.*"}, {Method: "GET|POST", Path: "/a/b"}, {Method: "POST", Path: "/a/b.*"}, {}}
)

// cluster is one side of a change, as a real state.
type cluster struct {
	fsm.View
	tables map[fsm.EndpointRef]*projections.Tables
}

func drawPolicies(t *rapid.T) []*eventpb.PolicySet {
	sets := genpolicy.Policies(t)
	for _, set := range sets {
		for _, spec := range set.Specs {
			spec.SelectsNodes = rapid.IntRange(0, 7).Draw(t, "for nodes") == 7
			for _, r := range slices.Concat(spec.Ingress, spec.Egress) {
				for _, p := range r.Ports {
					mayHaveHTTP := p.Protocol == 6 && p.Dns == nil && p.First > 0
					if mayHaveHTTP && rapid.Bool().Draw(t, "has HTTP rules") {
						p.Http = &eventpb.HttpRules{Rules: rapid.SliceOfN(rapid.SampledFrom(http), 1, 2).Draw(t, "HTTP rules")}
					}
				}
			}
		}
	}
	return append(sets, genpolicy.TierSets(t, "172.16.0.0/12", "172.17.0.2/31", "172.16.0.2/32")...)
}

func drawPod(t *rapid.T, i int) *eventpb.EndpointCreated {
	if rapid.IntRange(0, 7).Draw(t, "absent") == 7 {
		return nil
	}
	e := &eventpb.EndpointCreated{
		Ref: &eventpb.EndpointRef{Namespace: "ns", Name: fmt.Sprint("pod", i)}, Incarnation: 1, Node: "one", Labels: genpolicy.Labels(t),
		Addresses: [][]byte{{172, 17, 0, byte(i + 1)}, {0xfc, 15: byte(i + 1)}}, Mac: []byte{2, 0, 0, 0, 0, byte(i)},
	}
	for _, p := range genpolicy.NamedPorts(t) {
		e.NamedPorts = append(e.NamedPorts, &eventpb.NamedPort{Name: p.Name, Protocol: uint32(p.Protocol), Port: uint32(p.Port)})
	}
	return e
}

func newCluster(t *rapid.T, pods []*eventpb.EndpointCreated, sets []*eventpb.PolicySet) *cluster {
	state := fsm.New("default")
	apply := func(role eventpb.Role, node string, e *eventpb.Event) {
		e.Actor, e.Origin = &eventpb.Actor{Role: role, Name: "test"}, &eventpb.Origin{Cluster: "default", Node: node}
		e.Stream, _ = log.StreamOf(e)
		b, err := log.Marshal(e)
		if _, r, applyErr := state.Apply(b); err != nil || applyErr != nil || r.Outcome != log.OutcomeApplied {
			t.Fatal(e, err, applyErr, r.Reason)
		}
	}
	for _, n := range []*eventpb.NodeJoined{
		{Name: "one"}, {Name: "two", Addresses: [][]byte{nodeAddr.AsSlice()}, Labels: map[string]string{"app": "a"}},
	} {
		n.Corrections = &eventpb.Corrections{ExactPeers: true, OtherProtocols: true} // a diff has the rules of a new cluster
		apply(eventpb.Role_ROLE_NODE, n.Name, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: n}})
	}
	for _, e := range pods {
		if e != nil {
			apply(eventpb.Role_ROLE_NODE, "one", &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: e}})
		}
	}
	for _, set := range sets {
		apply(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}})
	}
	return &cluster{state.View(), map[fsm.EndpointRef]*projections.Tables{}}
}

// passes asks package verdict. possible is false if a party does not exist, or if the two have no family in common.
func (c *cluster) passes(t *rapid.T, from, to string, q verdict.Question) (allowed, audited, possible bool) {
	var errFrom, errTo error
	q.From, errFrom = verdict.ParseParty(c.View, from)
	q.To, errTo = verdict.ParseParty(c.View, to)
	if errFrom != nil || errTo != nil {
		return false, false, false
	}
	a, err := verdict.Ask(c.View, func(e *fsm.Endpoint) (_ *projections.Tables, err error) {
		if c.tables[e.Ref] == nil {
			c.tables[e.Ref], err = verdict.Projected(c.View)(e)
		}
		return c.tables[e.Ref], err
	}, q)
	if errors.Is(err, verdict.ErrFamily) {
		return false, false, false
	} else if err != nil {
		t.Fatal(err)
	}
	return a.Allowed(), a.Audited(), true
}

func inputOf(sides [2]*cluster) policydiff.Input {
	in := policydiff.Input{Cluster: "default", Peers: make([]policydiff.Peer, podCount+1)}
	for side, c := range sides {
		for p := range c.Policies() {
			in.Policies[side] = append(in.Policies[side], p.Policy)
		}
		for i := range podCount {
			p := &in.Peers[i]
			p.Name, p.Namespace, p.Kind, p.Single = fmt.Sprint("ns/pod", i), "ns", policydiff.Workload, true
			if e, ok := c.Endpoint(fsm.ParseEndpointRef(p.Name)); ok {
				id, _ := c.Identity(e.Identity)
				p.Forms[side] = &policydiff.Form{Labels: id.Labels, Ports: e.NamedPorts, Addr: e.IPv4}
			}
		}
		node, _ := c.Node("two")
		p := &in.Peers[podCount]
		p.Name, p.Kind, p.Single, p.Forms[side] = nodeAddr.String(), policydiff.Node, true, &policydiff.Form{Node: node, Addr: nodeAddr}
	}
	return in
}

// partiesOf returns the index of each party, by the name that package verdict has for it.
func partiesOf(r *policydiff.Result) map[string]int {
	parties := map[string]int{}
	for i, p := range r.Peers {
		switch p.Kind {
		case policydiff.Workload, policydiff.Node:
			parties[p.Name] = i
		case policydiff.Entity:
			// Verdicts know the policies of a node only by its address.
			if p.Forms[0].Node == nil && p.Name != "other clusters" {
				parties["reserved:"+p.Name] = i
			}
		case policydiff.Range:
			for _, a := range genpolicy.Addrs {
				if p.Prefix.Contains(netip.MustParseAddr(a)) {
					parties[a] = i // narrower ones come later
				}
			}
		}
	}
	return parties
}

// kindsAt returns what the result says about a connection: without a name, and for the patterns that match the name.
func kindsAt(r *policydiff.Result, from, to int, q verdict.Question, name string) (kinds []policydiff.ChangeKind) {
	for _, c := range r.Changes {
		pattern, _ := policy.ParseFQDN("", c.Name)
		coversEnds := c.From.Has(from) && c.To.Has(to)
		coversName := c.Name == "" || (name != "" && pattern.Matches(name))
		if coversEnds && coversName && slices.ContainsFunc(c.Ports, func(p policydiff.PortRange) bool {
			return p.Protocol == q.Protocol && p.First <= q.Port && q.Port <= p.Last
		}) {
			kinds = append(kinds, c.Kind)
		}
	}
	return kinds
}

// The result says about each connection what two verdicts say, which come from real states.
func TestAgreesWithVerdicts(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		var pods [2][]*eventpb.EndpointCreated
		for i := range podCount {
			pod := drawPod(t, i)
			pods[0] = append(pods[0], pod)
			if rapid.IntRange(0, 3).Draw(t, "pod changes") == 3 {
				pod = drawPod(t, i)
			}
			pods[1] = append(pods[1], pod)
		}
		before, after := drawPolicies(t), drawPolicies(t)
		for i := range min(len(before), len(after)) {
			if rapid.Bool().Draw(t, "policy stays") {
				after[i] = proto.CloneOf(before[i])
				before[i].Manifest, after[i].Manifest = "same", "same"
			}
		}
		sides := [2]*cluster{newCluster(t, pods[0], before), newCluster(t, pods[1], after)}
		in := inputOf(sides)
		in.KnownOnly = rapid.Bool().Draw(t, "known only")
		r, err := policydiff.CompareParties(in)
		if err != nil {
			t.Fatal(err)
		}
		checkPortless(t, sides, r)
		questions := []verdict.Question{{Protocol: policydiff.OtherProtocols}}
		for range 4 {
			q := verdict.Question{
				Protocol: uint8(rapid.SampledFrom(append([]uint32{6, 6}, genpolicy.Protocols...)).Draw(t, "protocol")),
				Port:     rapid.SampledFrom(genpolicy.Ports[1:]).Draw(t, "port"),
			}
			if q.Protocol == policy.ProtoICMP || q.Protocol == policy.ProtoICMPv6 {
				q.Port %= 256
			}
			questions = append(questions, q)
		}
		byAddress := slices.ContainsFunc(slices.Concat(before, after), func(s *eventpb.PolicySet) bool {
			return s.Specs[0].Tier != 0 && s.Specs[0].Egress != nil
		})
		name, parties := rapid.SampledFrom(dnsNames).Draw(t, "name"), partiesOf(r)
		for from, i := range parties {
			for to, j := range parties {
				a, b := r.Peers[i], r.Peers[j]
				ofNode := a.Kind == policydiff.Node || b.Kind == policydiff.Node
				host := "reserved:" + policy.ReservedLabels(abi.IdentityHost)[0].Key
				neitherSingle := !a.Single && !b.Single
				nodeAndHost := ofNode && (from == host || to == host)
				if i == j || neitherSingle || nodeAndHost {
					continue
				}
				// Networks and selectors of nodes are about addresses. An entity has none, and a pod is judged by that of IPv4.
				if byAddress && b.Kind == policydiff.Entity {
					continue
				}
				for _, q := range questions {
					if byAddress && b.Kind == policydiff.Workload && q.Protocol == policy.ProtoICMPv6 {
						continue
					}
					check(t, sides, from, to, q, kindsAt(r, i, j, q, ""))
					if a.Kind == policydiff.Workload && b.Kind == policydiff.Range && byRules(from, to, q) {
						checkName(t, sides, from, to, q, name, kindsAt(r, i, j, q, name))
					}
				}
			}
		}
	})
}

// checkPortless compares the pods for which protocols without ports open or close with the verdicts.
func checkPortless(t *rapid.T, sides [2]*cluster, r *policydiff.Result) {
	gre := verdict.Question{Protocol: 47}
	for i := range podCount {
		pod := fmt.Sprint("ns/pod", i)
		was, _, existed := sides[0].passes(t, "reserved:host", pod, gre)
		is, _, exists := sides[1].passes(t, "reserved:host", pod, gre)
		opened, closed := slices.Contains(r.PortlessOpened, pod), slices.Contains(r.PortlessClosed, pod)
		opens, closes := is && !was, was && !is
		wrong := opened != opens || closed != closes
		if existed && exists && wrong {
			t.Fatalf("GRE to %s: allowed %v, then %v; the result says opened %v, closed %v", pod, was, is, opened, closed)
		}
	}
}

// byRules reports whether rules decide a question. For a pod, they do not decide about a protocol without ports.
func byRules(from, to string, q verdict.Question) bool {
	return q.Protocol != policydiff.OtherProtocols || (!strings.HasPrefix(from, "ns/") && !strings.HasPrefix(to, "ns/"))
}

func check(t *rapid.T, sides [2]*cluster, from, to string, q verdict.Question, kinds []policydiff.ChangeKind) {
	was, wasAudited, possibleBefore := sides[0].passes(t, from, to, q)
	is, isAudited, possibleAfter := sides[1].passes(t, from, to, q)
	if (!possibleBefore && !possibleAfter) || !byRules(from, to, q) {
		return
	}
	has := func(any ...policydiff.ChangeKind) bool { return len(kinds) == 1 && slices.Contains(any, kinds[0]) }
	inside := has(policydiff.Widened, policydiff.Narrowed, policydiff.Changed)
	opens, closes := !was && is, was && !is
	auditBegins, auditEnds := !wasAudited && isAudited, wasAudited && !isAudited
	staysOpen, staysClosed := was && is, !was && !is
	tooMany := len(kinds) > 1 || (staysClosed && kinds != nil)
	wrongAccess := has(policydiff.Opened) != opens || has(policydiff.Closed) != closes
	wrongAudit := has(policydiff.Audited) != auditBegins || has(policydiff.Unaudited) != auditEnds
	if tooMany || wrongAccess || (staysOpen && !inside && wrongAudit) {
		t.Fatalf("%s -> %s, %d/%d: allowed %v, then %v; audited %v, then %v; the result says %v",
			from, to, q.Port, q.Protocol, was, is, wasAudited, isAudited, kinds)
	}
	audited := wasAudited || isAudited
	if !staysOpen || q.Protocol != policy.ProtoTCP || audited {
		return
	}
	for _, r := range requests {
		q.Request = &policy.HTTPRequest{Method: r[0], Path: r[1], Host: "x", Header: func(string) []string { return nil }}
		was, _, _ := sides[0].passes(t, from, to, q)
		is, _, _ := sides[1].passes(t, from, to, q)
		missesNarrowing := was && !is && !has(policydiff.Narrowed, policydiff.Changed)
		missesWidening := !was && is && !has(policydiff.Widened, policydiff.Changed)
		if missesNarrowing || missesWidening {
			t.Fatalf("%s -> %s, port %d, %v: allowed %v, then %v; the result says %v", from, to, q.Port, r, was, is, kinds)
		}
	}
}

// checkName checks that no change for a learned address is missing.
func checkName(t *rapid.T, sides [2]*cluster, from, to string, q verdict.Question, name string, kinds []policydiff.ChangeKind) {
	q.ExtraLearned = []verdict.LearnedAddress{{Name: name, Addr: netip.MustParseAddr(to), ExpiresNS: fsm.UntilClosed}}
	was, _, _ := sides[0].passes(t, from, to, q)
	is, _, _ := sides[1].passes(t, from, to, q)
	missesClosing := was && !is && !slices.Contains(kinds, policydiff.Closed)
	missesOpening := !was && is && !slices.Contains(kinds, policydiff.Opened)
	if missesClosing || missesOpening {
		t.Fatalf("%s -> %s as %s, %d/%d: allowed %v, then %v; the result says %v", from, to, name, q.Port, q.Protocol, was, is, kinds)
	}
}
