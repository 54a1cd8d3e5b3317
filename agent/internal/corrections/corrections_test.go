package corrections

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/agent/internal/part"
	"github.com/varve-net/varve/agent/internal/self"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

func TestOnlyTheLeaderSwitches(t *testing.T) {
	l, _ := testlog.Open(t)
	for _, leads := range []bool{false, true} {
		s := &Switch{
			Author: self.Author{Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, Log: l},
			Leads:  func() bool { return leads },
			Next: func(v fsm.View) *eventpb.Event {
				return &eventpb.Event{
					Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: v.MissingCorrections()}},
				}
			},
			Logger: slog.New(slog.DiscardHandler),
		}
		if err := s.Start(t.Context()); err != nil || leads != (l.View().MissingCorrections() == nil) {
			t.Errorf("leader: %t; missing: %v; %v", leads, l.View().MissingCorrections(), err)
		}
	}
}

func TestHostPortsWaitOnlyBesidePolicies(t *testing.T) {
	state := fsm.New(testlog.Cluster)
	w := testevent.Writer{T: t, Cluster: testlog.Cluster, State: state}
	waits := func(want int) {
		t.Helper()
		if got := state.View().WaitsFor(fsm.CorrectionFloatingHostPorts); len(got) != want {
			t.Errorf("it waits for %v, want %d policies", got, want)
		}
	}
	w.Node("n1", testevent.Node("n1"))
	w.Admin(testevent.Policies(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {}}}`)...)
	waits(0)
	w.Node("n1", testevent.Endpoint("n1", "web", 1, func(e *eventpb.EndpointCreated) {
		e.HostPorts = []*eventpb.HostPort{{Protocol: 6, Port: 8080, ContainerPort: 80}}
	}))
	waits(1)
	enabled := &eventpb.CorrectionsEnabled{Corrections: state.View().MissingCorrections(), UnlessWider: true}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	if missing := fsm.CorrectionsIn(state.View().MissingCorrections()); len(missing) != 1 || missing[0] != fsm.CorrectionFloatingHostPorts {
		t.Errorf("missing are %v", missing)
	}
}

func TestWiderCorrectionWaitsForAnAdmin(t *testing.T) {
	for _, late := range []bool{false, true} {
		l, _ := testlog.Open(t)
		author := self.Author{Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, Log: l}
		apply := func() {
			if _, err := author.AsAdmin(t.Context(),
				testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: adds}, spec: {endpointSelector: {},
  enableDefaultDeny: {ingress: false},
  ingress: [{toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /a}]}}]}]}}`)[0]); err !=
				nil {
				t.Fatal(err)
			}
		}
		if !late {
			apply()
		}
		s := &Switch{
			Author: author, Leads: func() bool { return true }, Logger: slog.New(slog.DiscardHandler), Next: func(v fsm.View) *eventpb.Event {
				if late { // after the leader has looked
					late = false
					apply()
				}
				return &eventpb.Event{
					Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: v.MissingCorrections()}},
				}
			},
		}
		s.try(t.Context())
		head := l.View().Revision()
		s.try(t.Context())
		missing := fsm.CorrectionsIn(l.View().MissingCorrections())
		if len(missing) != 1 || missing[0] != fsm.CorrectionL7WithoutIsolation || l.View().Revision() != head {
			t.Errorf("missing are %v; revision %d, then %d", missing, head, l.View().Revision())
		}
		line, err := Status(l.View).(part.Checker).Checks()[0].Run(t.Context())
		if err != nil || !strings.Contains(line, "default/adds") ||
			!strings.Contains(line, "`varve cluster corrections enable l7-without-isolation`") {
			t.Errorf("the status is %q, %v", line, err)
		}
	}
}

func TestExactPeersWaitsForPoliciesThatItChanges(t *testing.T) {
	const negative = `[{fromEndpoints: [{matchExpressions: [{key: "reserved:host", operator: DoesNotExist}]}]}]`
	for spec, waits := range map[string]bool{
		`endpointSelector: {}, ingressDeny: ` + negative:                      true,
		`endpointSelector: {}, ingress: ` + negative:                          false,
		`endpointSelector: {}, ingress: [{fromEntities: [remote-node]}]`:      false,
		`nodeSelector: {}, ingress: [{fromEntities: [remote-node]}]`:          true,
		`nodeSelector: {}, ingressDeny: [{fromEntities: [remote-node]}]`:      true,
		`nodeSelector: {}, ingress: [{fromEntities: [remote-node, cluster]}]`: false,
	} {
		l, _ := testlog.Open(t)
		author := self.Author{Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, Log: l}
		_, err := author.AsAdmin(t.Context(),
			testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: p}, spec: {`+spec+`}}`)[0])
		if err != nil {
			t.Fatal(err)
		}
		status := Status(l.View).(part.Checker).Checks()[0]
		s := &Switch{
			Author: author, Leads: func() bool { return true }, Logger: slog.New(slog.DiscardHandler), Next: func(v fsm.View) *eventpb.Event {
				return &eventpb.Event{
					Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: &eventpb.CorrectionsEnabled{Corrections: v.MissingCorrections()}},
				}
			},
		}
		s.try(t.Context())
		line, err := status.Run(t.Context())
		if err != nil || l.View().Corrected(fsm.CorrectionExactPeers) == waits || strings.Contains(line, "enable exact-peers") != waits {
			t.Errorf("%s: the status is %q, %v", spec, line, err)
		}
	}
}
