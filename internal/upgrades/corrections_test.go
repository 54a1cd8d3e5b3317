//go:build linux

package upgrades

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
)

func TestOnlyTheLeaderSwitches(t *testing.T) {
	l, _ := testlog.Open(t)
	for _, leads := range []bool{false, true} {
		s := &CorrectionSwitch{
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

// Logs have events with unless_wider, which must keep their result.
func TestStoredEventsLeaveOutWhatMayWiden(t *testing.T) {
	state := fsm.New(testlog.Cluster)
	w := testevent.Writer{T: t, Cluster: testlog.Cluster, State: state}
	w.Node("n1", testevent.Node("n1"))
	w.Admin(testevent.Policies(t, `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p}, spec: {podSelector: {}}}`)...)
	w.Node("n1", testevent.Endpoint("n1", "web", 1, func(e *eventpb.EndpointCreated) {
		e.HostPorts = []*eventpb.HostPort{{Protocol: 6, Port: 8080, ContainerPort: 80}}
	}))
	enabled := &eventpb.CorrectionsEnabled{Corrections: state.View().MissingCorrections(), UnlessWider: true}
	w.Admin(&eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}})
	if missing := fsm.CorrectionsIn(state.View().MissingCorrections()); len(missing) != 1 || missing[0] != fsm.CorrectionFloatingHostPorts {
		t.Errorf("missing are %v", missing)
	}
}

func TestCorrectionWaitsOnlyForRealConnections(t *testing.T) {
	for name, c := range map[string]struct {
		app       string
		flows     []string
		replayErr error
		status    string // empty: the correction holds
	}{
		"a policy that selects nobody": {app: "other"},
		"a workload":                   {app: "web", status: "its peers -> default/web on 80/TCP would allow every request"},
		"a job that has ended":         {app: "other", flows: []string{"a nightly flow"}, status: "waits for an admin, because a nightly flow"},
		"a failed replay":              {app: "other", replayErr: errors.New("a disk has failed"), status: "is not known: a disk has failed"},
	} {
		l, _ := testlog.Open(t)
		author := self.Author{Identity: cluster.Identity{Cluster: testlog.Cluster, Node: testlog.Node}, Log: l}
		for _, e := range []*eventpb.Event{testevent.Node(testlog.Node), testevent.Endpoint(testlog.Node, c.app, 2)} {
			if _, err := author.AsNode(t.Context(), e); err != nil {
				t.Fatal(err)
			}
		}
		_, err := author.AsAdmin(t.Context(), testevent.Policies(t, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: adds},
			spec: {endpointSelector: {matchLabels: {app: web}}, enableDefaultDeny: {ingress: false},
			ingress: [{toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /a}]}}]}]}}`)[0])
		if err != nil {
			t.Fatal(err)
		}
		s := &CorrectionSwitch{
			Author: author, Leads: func() bool { return true }, Logger: slog.New(slog.DiscardHandler),
			Replay: func(context.Context, fsm.Correction) ([]string, error) { return c.flows, c.replayErr },
			Next: func(v fsm.View) *eventpb.Event {
				enabled := &eventpb.CorrectionsEnabled{Corrections: v.MissingCorrections()}
				return &eventpb.Event{Payload: &eventpb.Event_CorrectionsEnabled{CorrectionsEnabled: enabled}}
			},
		}
		status := s.Checks()[0]
		if err := s.Start(t.Context()); err != nil || l.View().Corrected(fsm.CorrectionL7WithoutIsolation) {
			t.Fatalf("%s: it has switched before the review: %v", name, err)
		}
		s.try(t.Context())
		line, err := status.Run(t.Context())
		missing := fsm.CorrectionsIn(l.View().MissingCorrections())
		if err != nil || !strings.Contains(line, c.status) || len(missing) != min(len(c.status), 1) {
			t.Errorf("%s: missing are %v; the status is %q, %v", name, missing, line, err)
		}
	}
}
