package projections

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
)

// Mode, annotation and correction decide about direct server return. With it, clients from outside get all backends,
// whatever their hints are. Tables that follow each change equal those that are built anew.
func TestDirectServerReturnIsFollowed(t *testing.T) {
	t.Parallel()
	h, p := newHistory(t), New("one")
	mode := func(mode string) func() {
		return func() { h.fact("one", testevent.Node("one", func(j *eventpb.NodeJoined) { j.LbMode = mode })) }
	}
	annotate := func(value string) func() {
		return func() {
			h.service(func(s *eventpb.ServiceSet) {
				s.Annotations = map[string]string{vip.AnnotationForwardingMode: value}
				s.LoadBalancerIps, s.Type, s.SourceRanges = [][]byte{{198, 51, 100, 1}}, eventpb.ServiceType_LOAD_BALANCER, []string{"203.0.113.0/24"}
			})
		}
	}
	hint := func(nodes ...string) func() {
		return func() {
			h.backends("web-1", &eventpb.Backend{Address: []byte{10, 0, 0, 2}, Ready: true, ForNodes: nodes},
				&eventpb.Backend{Address: []byte{10, 0, 0, 3}, Ready: true, ForNodes: []string{"two"}})
		}
	}
	hint("one")()
	for i, step := range []struct {
		do       func()
		direct   bool
		backends int
	}{
		{annotate("DSR"), false, 1},
		{func() {
			h.admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{
				CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: fsm.View{}.MissingCorrections()},
			}})
		}, true, 2},
		{mode("none"), false, 1},
		{mode("hybrid"), true, 2},
		{annotate("snat"), false, 1},
		{annotate("neither"), true, 2},
		{hint(), true, 2},
		{hint("one"), true, 2},
		{mode(""), false, 1},
	} {
		step.do()
		v := h.state.View()
		followed, _, err := p.Update(v)
		if err != nil {
			t.Fatal(err)
		}
		if built, err := Build(v, "one"); err != nil || built.Digest() != followed.Digest() {
			t.Fatalf("step %d: the followed tables differ; %v", i, err)
		}
		self, _ := v.Node("one")
		x, _ := v.Service(fsm.ServiceRef{Namespace: "default", Name: "web"})
		fronts := v.Frontends(x)
		f := fronts[slices.IndexFunc(fronts, func(f fsm.Frontend) bool { return f.Kind == fsm.FrontendLoadBalancer })]
		row, chosen := frontendRow(v, self, x, f, abi.ScopeOutside).Value, Choose(v, self, x, f, abi.ScopeOutside)
		_, admits := SourceRangeMap.In(followed).Get(bytesOf(abi.SourceRange(row.Set, netip.MustParsePrefix("203.0.113.0/24"))))
		if row.Flags&abi.FrontendDirect != 0 != step.direct || len(chosen.Backends) != step.backends || !admits {
			t.Errorf("step %d: flags %d, %d backends, the source range: %t", i, row.Flags, len(chosen.Backends), admits)
		}
	}
}
