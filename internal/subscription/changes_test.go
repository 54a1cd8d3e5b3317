package subscription

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/restore/restoreplan"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

type allStates []fsm.View

func (s allStates) View(_ context.Context, at log.Revision) (fsm.View, error) { return s[at], nil }

// A restore is in the stream of each object that it has changed, with its value, and in no other.
func TestEachObjectHasOneHistory(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	for seed := range uint64(4) {
		h, err := genhistory.EveryKind(seed, 1000)
		if err != nil {
			t.Fatal(err)
		}
		for i, r := range h.Records {
			if err := CheckPrefix(string(log.PeekStream(r.Event))); err != nil && r.Outcome == log.OutcomeApplied {
				t.Fatal(err)
			}
			if restoresObjects(r) {
				checkRestore(t, r, h.Views[i], h.Views[i+1], h.Views, seen)
			}
		}
	}
	for _, kind := range []string{"policy-set", "policy-deleted", "namespace-set", "service-set", "snapshot-restored", "staged"} {
		if seen[kind] == 0 {
			t.Errorf("no history has had %s: %v", kind, seen)
		}
	}
}

func checkRestore(t *testing.T, r log.Record, before, after fsm.View, states allStates, seen map[string]int) {
	t.Helper()
	for _, o := range slices.Concat(slices.Collect(before.Objects()), slices.Collect(after.Objects())) {
		f, _ := NewFilter(&varvev1.Filter{StreamPrefixes: []string{o.Stream}})
		f.States = states
		m, err := f.Keep(t.Context(), r)
		was, is := valueOf(restoreplan.ObjectOf(before, o.Stream)), valueOf(restoreplan.ObjectOf(after, o.Stream))
		hasChanged := !restoreplan.Same(was, is)
		switch {
		case err != nil:
			t.Fatal(err)
		case m == nil && hasChanged:
			t.Fatalf("revision %d changes %s, and is not in its stream", r.Revision, o.Stream)
		case m == nil:
		case len(m.Changes) != 1 || !slices.Contains(f.Streams(), restoreFolder):
			t.Fatalf("revision %d in %s: %v, from %v", r.Revision, o.Stream, m.Changes, f.Streams())
		case m.Changes[0].Deleted != (is == nil), o.GetPolicy() != nil && !restoreplan.Same(m.Changes[0].Object, is):
			t.Fatalf("revision %d: the stream has %v, and the state %v", r.Revision, m.Changes[0], is)
		case o.GetPolicy() != nil && is != nil && after.StreamRevision(o.Stream) != r.Revision:
			t.Fatalf("revision %d is the last of %s, but would fail as its expected revision", r.Revision, o.Stream)
		default:
			seen[m.Changes[0].Kind]++
			seen[m.Kind]++
			seen["staged"] += int(m.Event.GetObjectsRestored().GetParts())
		}
	}
}

// valueOf leaves out the sets, and what a Service gets by itself.
func valueOf(o *eventpb.Object) *eventpb.Object {
	switch {
	case o == nil:
		return nil
	case o.GetService() != nil:
		set := proto.CloneOf(o.GetService().Set)
		set.LoadBalancerIps = nil
		return &eventpb.Object{Value: &eventpb.Object_Service{Service: &eventpb.ServiceObject{Set: set}}}
	}
	return &eventpb.Object{Value: o.Value}
}

func TestAPrefixThatCannotExistIsRefused(t *testing.T) {
	t.Parallel()
	for prefix, exists := range map[string]bool{
		"": true, "policy/": true, "policy/np/shop/web": true, "note/a/b/c/d": true, "cluster/settings": true,
		"policies": false, "policy/shop/web": false, "policy/np/*": false, "namespace/a/b": false, "/policy": false, "deploy/shop": false,
		"policy/np/shop/web/": false, "policy/ccnp/shop/web": false, "policy/np/shop ": false, "note/*": false, "endpoint/shop/>": false,
	} {
		if err := CheckPrefix(prefix); (err == nil) != exists {
			t.Errorf("%q: %v", prefix, err)
		}
	}
}
