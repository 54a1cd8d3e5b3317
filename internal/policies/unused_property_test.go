package policies_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/policies"
	"github.com/varve-net/varve/internal/testkit/gencluster"
	"github.com/varve-net/varve/internal/testkit/genpolicy"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
	"github.com/varve-net/varve/verdict"
)

// without returns a View without some rules. As in a manifest, a spec isolates a direction only while it has a rule
// for it, unless the finding has warned of that.
func without(c *cluster, gone ...*varvev1.UnusedRule) fsm.View {
	v := c.Log.View()
	var refs []fsm.EndpointRef
	for e := range v.Endpoints() {
		refs = append(refs, e.Ref)
	}
	state := v.Excerpt(refs, func(policy.Ref) bool { return true })
	for p := range v.Policies() {
		changed := &policy.Policy{Ref: p.Ref, Set: p.Set, Specs: slices.Clone(p.Specs)}
		for i := range changed.Specs {
			s := &changed.Specs[i]
			var needed [2]bool
			s.Rules = slices.DeleteFunc(slices.Clone(s.Rules), func(r policy.Rule) bool {
				name := projections.RefOf(p.Policy, i, &r).String()
				at := slices.IndexFunc(gone, func(g *varvev1.UnusedRule) bool { return g.Rule == name })
				d := r.Section.Direction()
				needed[d] = needed[d] || at < 0 || gone[at].LiftsDefaultDeny
				return at >= 0
			})
			s.DefaultDeny = [2]bool{s.DefaultDeny[0] && needed[0], s.DefaultDeny[1] && needed[1]}
		}
		state.SimulatePolicy(changed)
	}
	return state.View()
}

// answers asks package verdict, with the tables that a node would have.
func answers(t *rapid.T, v fsm.View, asked []*flows.Flow) (out []*verdict.Answer) {
	tables, err := projections.Build(v, "n1")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range asked {
		from, _ := verdict.ParseParty(v, f.Src.String())
		to, _ := verdict.ParseParty(v, f.Dst.String())
		a, err := verdict.Ask(v, func(*fsm.Endpoint) (*projections.Tables, error) { return tables, nil },
			verdict.Question{From: from, To: to, Protocol: f.Protocol, Port: f.Port})
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, a)
	}
	return out
}

func outcome(a *verdict.Answer) string {
	return fmt.Sprint(a.Egress.Allowed, a.Egress.Audited, a.Ingress.Allowed, a.Ingress.Audited)
}

// randomCluster returns a cluster with random policies, and connections of all kinds in it.
func randomCluster(t *rapid.T) (c *cluster, all []*flows.Flow) {
	c = newCluster(t)
	names := []string{"a", "b", "c"}
	for i, name := range names {
		c.addrs[name] = netip.AddrFrom4([4]byte{10, 0, 0, byte(10 + i)})
		c.Node("n1", testevent.Endpoint("n1", name, byte(10+i), func(e *eventpb.EndpointCreated) {
			e.Labels = genpolicy.Labels(t)
			for _, p := range genpolicy.NamedPorts(t) {
				e.NamedPorts = append(e.NamedPorts, &eventpb.NamedPort{Name: p.Name, Protocol: uint32(p.Protocol), Port: uint32(p.Port)})
			}
		}))
	}
	for _, set := range append(genpolicy.Policies(t), genpolicy.TierSets(t, "10.0.0.10/31", "192.168.0.0/16")...) {
		c.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: set}})
	}
	for name, last := range map[string]byte{"a.io.": 127, "x.a.io.": 128, "x.b.io.": 129} {
		c.Node("n1", &eventpb.Event{Payload: &eventpb.Event_DnsObserved{DnsObserved: &eventpb.DnsObserved{
			Ref: &eventpb.EndpointRef{Namespace: "default", Name: "a"}, Incarnation: 1, Node: "n1", Name: name,
			Addresses: []*eventpb.DnsAddress{{Address: []byte{192, 0, 2, last}, ExpiresUnixNs: 1000}},
		}}})
	}
	others := slices.DeleteFunc(append([]string{"192.168.0.1"}, genpolicy.Addrs...), func(s string) bool {
		return netip.MustParseAddr(s).Is6()
	})
	protocol := rapid.SampledFrom([]uint8{policy.ProtoTCP, policy.ProtoUDP, policy.ProtoICMP}).Draw(t, "asked protocol")
	for _, name := range names {
		for _, other := range slices.Concat(names, others) {
			for _, port := range genpolicy.Ports {
				if protocol != policy.ProtoICMP || port <= 255 {
					out, in := c.flow(name, other, port, 200), c.flow(other, name, port, 200)
					out.Protocol, in.Protocol = protocol, protocol
					all = append(all, out, in)
				}
			}
		}
	}
	return c, all
}

// No verdict changes without one, some or all of the rules that are shadowed or select nobody. Without all listed rules, no
// recorded connection is cut.
func TestListedRulesCanGo(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c, all := randomCluster(t)
		before := answers(t, c.Log.View(), all)
		var recorded []*flows.Flow
		for _, i := range rapid.SliceOfN(rapid.IntRange(0, len(all)-1), 20, 20).Draw(t, "recorded") {
			i = i * 7919 % len(all)
			if before[i].Allowed() && !before[i].Audited() { // rapid prefers small numbers
				recorded = append(recorded, all[i])
			}
		}
		found := c.find(recorded)
		for i, a := range answers(t, without(c, found...), recorded) {
			if !a.Allowed() {
				t.Fatalf("without %v, %+v is cut", found, recorded[i].Key)
			}
		}
		found = slices.DeleteFunc(found, func(r *varvev1.UnusedRule) bool { return r.Kind == policies.Idle })
		if len(found) == 0 {
			return
		}
		some := slices.DeleteFunc(slices.Clone(found), func(*varvev1.UnusedRule) bool { return rapid.Bool().Draw(t, "stays") })
		for _, gone := range [][]*varvev1.UnusedRule{found, some, {rapid.SampledFrom(found).Draw(t, "one")}} {
			for i, a := range answers(t, without(c, gone...), all) {
				if outcome(a) != outcome(before[i]) {
					t.Fatalf("without %v, %+v changes from %s to %s", gone, all[i].Key, outcome(before[i]), outcome(a))
				}
			}
		}
	})
}

// BenchmarkFind has 1,000 workloads and 2,500 policies.
func BenchmarkFind(b *testing.B) {
	g, err := gencluster.New(gencluster.Config{Namespaces: 50, Pods: 20, LocalPods: 110, Nodes: 10})
	for n := 0; n < 2400 && err == nil; n++ {
		err = g.SetPolicies(strings.Replace(gencluster.OnePolicy(n%50, n), "extra", fmt.Sprint("extra", n), 1))
	}
	if err != nil {
		b.Fatal(err)
	}
	c := &cluster{Log: memlog.Of(b, nil, []fsm.View{g.State.View()})}
	for b.Loop() {
		h := c.history()
		h.View = g.State.View()
		found, err := h.Find(b.Context(), new(varvev1.RuleUses))
		if err != nil {
			b.Fatal(err)
		}
		b.ReportMetric(float64(len(found)), "rules")
	}
}
