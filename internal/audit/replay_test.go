package audit

import (
	"context"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// recording is a flow record in memory.
type recording struct {
	flows []flows.Flow
	gaps  []flows.Gap
}

func (r *recording) Read(_ context.Context, fromNS, toNS int64, flow func(*flows.Flow) error, gap func(flows.Gap) error) error {
	for _, g := range r.gaps {
		if err := gap(g); err != nil {
			return err
		}
	}
	for i := range r.flows {
		if f := &r.flows[i]; f.LastNS >= fromNS && f.FirstNS <= toNS {
			if err := flow(f); err != nil {
				return err
			}
		}
	}
	return nil
}

// flow is a flow that the datapath of node one reports at a revision.
func (m *memory) flow(at log.Revision, src, dst string, port uint16, allowed bool) flows.Flow {
	view := m.Views[at]
	f := flows.Flow{
		Key: flows.Key{
			Src: netip.MustParseAddr(src), Dst: netip.MustParseAddr(dst), Protocol: 6, Port: port, Verdict: flows.Forwarded,
		},
		FirstNS: view.TimeNS(), LastNS: view.TimeNS(), Count: 1, FirstRevision: at, LastRevision: at,
	}
	if !allowed {
		f.Verdict, f.Reason = flows.Dropped, abi.PolicyDefaultDeny
	}
	for e := range view.Endpoints() {
		switch {
		case e.IPv4 == f.Src:
			f.SrcName = e.Ref.String()
		case e.IPv4 == f.Dst:
			f.DstName = e.Ref.String()
		}
	}
	return f
}

// supposed computes the state at a revision under a PolicyOverride. It uses a log without the
// events of the changed policies.
func supposed(t *testing.T, m *memory, at log.Revision, what PolicyOverride) fsm.View {
	t.Helper()
	changed := slices.Clone(what.Delete)
	for _, p := range what.Set {
		changed = append(changed, p.Ref)
	}
	other := newMemory(t)
	other.Views = nil
	for _, r := range m.Records[:at] {
		if ref, err := policy.ParseStream(string(log.PeekStream(r.Event))); err == nil && slices.Contains(changed, ref) {
			continue
		}
		if _, _, err := other.Apply(r.Event); err != nil {
			t.Fatal(err)
		}
	}
	for _, ref := range what.Delete {
		other.delete(ref) // a restore may have brought it back
	}
	for _, p := range what.Set {
		other.must(other.append(eventpb.Role_ROLE_ADMIN, "one", &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}}))
	}
	return other.Log.View()
}

func parse(t *testing.T, manifest string) []*policy.Policy {
	t.Helper()
	policies, _, err := policy.Parse("test", []byte(manifest), policy.Options{Cluster: testCluster})
	if err != nil {
		t.Fatal(err)
	}
	return policies
}

func TestReplayTellsWhatItLacks(t *testing.T) {
	m := incident(t)
	late := m.flow(6, "10.0.0.5", "10.0.0.6", 8080, true) // denied by then
	late.Direction = abi.Ingress
	foreign := m.flow(6, "10.0.0.5", "10.0.0.6", 8080, true)
	foreign.Verdict, foreign.Reason = flows.Dropped, abi.Malformed
	record := &recording{
		flows: []flows.Flow{m.flow(2, "192.0.2.1", "192.0.2.2", 1, true), m.flow(5, "10.0.0.5", "10.0.0.6", 8080, true), late, foreign},
		gaps:  []flows.Gap{{FromNS: 1, ToNS: 2}, {FromNS: 5, ToNS: 9, Lost: 3}},
	}
	record.flows[1].Count = 10
	m.DropUpTo(3)
	got, err := (&Auditor{Past: m}).ReplayNode(t.Context(), NodeQuery{Record: record, Node: "one", ToNS: 1 << 62, Override: PolicyOverride{
		Set: parse(t, "apiVersion: cilium.io/v2\nkind: CiliumNetworkPolicy\nmetadata: {name: lockdown, namespace: shop}\nspec: {endpointSelector: {}, ingressDeny: [{fromEntities: [all]}]}"),
	}})
	if err != nil {
		t.Fatal(err)
	}
	want := &NodeReplay{Skipped: 1, Unexplained: 1, TooOld: 1, Gaps: record.gaps}
	wantGroups := []ReplayGroup{{
		From: "shop/app=web", To: "shop/app=db", Protocol: 6, Port: 8080, Was: Allowed, Is: Denied, Reason: "ingress: cnp/shop/lockdown ingressDeny[0]",
		Rules: []string{"cnp/shop/lockdown ingressDeny[0]"},
		Flows: 1, Events: 10, FirstNS: 5e9, LastNS: 5e9, Samples: []string{"shop/web 10.0.0.5 -> shop/db 10.0.0.6"},
		First: flows.Key{Src: netip.MustParseAddr("10.0.0.5"), Dst: netip.MustParseAddr("10.0.0.6"), SrcName: "shop/web", DstName: "shop/db", Protocol: 6, Port: 8080},
	}}
	if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(NodeReplay{}, "Shares")); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(wantGroups, changedGroups(got), cmpopts.EquateComparable(netip.Addr{})); diff != "" {
		t.Errorf("groups (-want +got):\n%s", diff)
	}
}

// changedGroups returns the groups of all shares whose verdicts would change.
func changedGroups(r *NodeReplay) (all []ReplayGroup) {
	for _, s := range r.Shares {
		all = append(all, s.Groups...)
	}
	return all
}
