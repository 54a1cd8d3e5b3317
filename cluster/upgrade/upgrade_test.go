package upgrade

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// simulateRelease makes these fields the only new ones, beside the finish. Its test must not be parallel.
func simulateRelease(t *testing.T, names string) {
	t.Helper()
	original := newFields
	alsoNew = "Event.upgrade_finished,NodeJoined.vocabulary," + names
	newFields = func() []protoreflect.FieldDescriptor { return fieldsBeyond(log.CurrentVocabulary()) }
	lastLimit.Store(nil)
	t.Cleanup(func() {
		alsoNew = ""
		newFields = original
		lastLimit.Store(nil)
	})
}

func node(name, version string) *eventpb.Event {
	return testevent.Node(name, func(j *eventpb.NodeJoined) {
		j.ServerId = "server-" + name
		j.Version = version
		j.Zone = "a"
	})
}

func policy(tb testing.TB, spec string) *eventpb.Event {
	tb.Helper()
	return testevent.Policies(tb, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p},
  spec: {endpointSelector: {}, `+spec+`}}`)[0]
}

func wantStatus(t *testing.T, view fsm.View, want Status) {
	t.Helper()
	diff := cmp.Diff(want, Of(view, want.Version), cmpopts.EquateEmpty())
	if diff != "" {
		t.Error(diff)
	}
}

func TestNewFieldsWaitForTheFinish(t *testing.T) {
	simulateRelease(t, "Cidr.except,NodeJoined.zone,Corrections.service_limits")
	state := fsm.New("c")
	w := testevent.Writer{T: t, Cluster: "c", State: state}
	w.Node("n1", node("n1", "v1"), node("n1", "v2"))
	w.Node("n2", node("n2", "v1"))
	wantStatus(t, state.View(), Status{
		Version:       "v2",
		Unfinished:    true,
		Previous:      "560ccace",
		OtherVersions: map[string]string{"n2": "v1"},
		Features:      []string{"Cidr.except", "NodeJoined.zone"},
		Corrections:   []string{"service-limits"},
	})

	joined := node("n2", "v2")
	if err := Admit(state.View(), joined); err != nil || joined.GetNodeJoined().Zone != "" {
		t.Errorf("a node's description is admitted as %v: %v", joined, err)
	}
	w.Node("n2", joined)
	if err := Admit(state.View(), policy(t, `egress: [{toCIDR: [10.0.0.0/8]}]`)); err != nil {
		t.Errorf("a policy without a new field: %v", err)
	}
	newer := policy(t, `egress: [{toCIDRSet: [{cidr: 10.0.0.0/8, except: [10.1.0.0/16]}]}]`)
	err := Admit(state.View(), newer)
	if !errors.Is(err, log.ErrInvalid) || !strings.Contains(err.Error(), "Cidr.except; run `varve cluster upgrade finish`") {
		t.Errorf("a policy with a new field: %v", err)
	}

	finish := Finish(state.View(), "v2")
	if err := Admit(state.View(), finish); err != nil {
		t.Fatal(err)
	}
	w.Admin(finish)
	wantStatus(t, state.View(), Status{Version: "v2"})

	// The next upgrade keeps what this one has brought.
	simulateRelease(t, "Cidr.except,NodeJoined.zone,Corrections.service_limits,Event.note,Note.stream")
	w.Node("n1", node("n1", "v3"))
	w.Node("n2", node("n2", "v3"))
	wantStatus(t, state.View(), Status{Version: "v3", Unfinished: true, Previous: "v2", Features: []string{"Event.note"}})
	if err := Admit(state.View(), newer); err != nil {
		t.Errorf("after the finish: %v", err)
	}
}

func TestANewClusterHasAllFeatures(t *testing.T) {
	simulateRelease(t, "NodeJoined.zone")
	state := fsm.New("c")
	first := node("n1", "v2")
	first.GetNodeJoined().Vocabulary = Vocabulary()
	Trim(state.View(), first)
	if err := Admit(state.View(), first); err != nil || first.GetNodeJoined().Zone == "" {
		t.Fatalf("the first node is admitted as %v: %v", first, err)
	}
	testevent.Writer{T: t, Cluster: "c", State: state}.Node("n1", first)
	wantStatus(t, state.View(), Status{Version: "v2"})

	if err := AdmitNode(state.View(), "v1", Vocabulary()[1:]); !errors.Is(err, log.ErrUpgradeNeeded) {
		t.Errorf("an older machine joins: %v", err)
	}
	if err := AdmitNode(state.View(), "v3", append(Vocabulary(), "Event.later")); err != nil {
		t.Errorf("a newer machine joins: %v", err)
	}
}

// BenchmarkAdmit compares what an unfinished upgrade adds to an append with the encoding of the event.
func BenchmarkAdmit(b *testing.B) {
	state := fsm.New("c")
	testevent.Writer{T: b, Cluster: "c", State: state}.Node("n1", node("n1", "v1"))
	view := state.View()
	e := policy(b, `egress: [{toCIDR: [10.0.0.0/8]}]`)
	for name, step := range map[string]func() error{
		"admit":  func() error { return Admit(view, e) },
		"encode": func() error { _, err := log.Marshal(e); return err },
	} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				if err := step(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
