package flows

import (
	"net/netip"
	"testing"
	"time"

	"log/slog"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// recording is an Explainer whose state the test controls, and a flow record of its events.
type recording struct {
	*Explainer
	testevent.Writer
	store *Store
	t     *testing.T
	state *fsm.State
	seq   uint64
}

func newRecording(t *testing.T) *recording {
	store, err := Open(Config{Dir: t.TempDir(), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = store.Close() })
	r := &recording{t: t, store: store, state: fsm.New("c")}
	r.Writer = testevent.Writer{T: t, Cluster: "c", State: r.state}
	r.Explainer = NewExplainer("n", func() (fsm.View, *projections.Tables) {
		view := r.state.View()
		tables, err := projections.Build(view, "n")
		if err != nil {
			t.Fatal(err)
		}
		return view, tables
	})
	r.clocks = func() (time.Duration, int64) { return 100 * time.Second, 1_000_000_000_000 }
	r.Node("n", testevent.Node("n"))
	return r
}

func (r *recording) observe(e datapath.Event) {
	if f, ok := r.Explain(e).Flow(); ok {
		r.store.Observe(f, 0)
	}
}

func (r *recording) create(name string, addr byte) {
	r.seq++
	r.Node("n", testevent.Endpoint("n", name, addr, func(e *eventpb.EndpointCreated) { e.Incarnation = r.seq }))
}

func (r *recording) remove(name string, incarnation uint64) {
	r.t.Helper()
	r.Node("n", &eventpb.Event{Payload: &eventpb.Event_EndpointDeleted{EndpointDeleted: &eventpb.EndpointDeleted{
		Ref: &eventpb.EndpointRef{Namespace: "default", Name: name}, Incarnation: incarnation,
	}}})
}

// names returns the names of the source and the destination of a flow.
func (r *recording) names(from, to byte) string {
	r.t.Helper()
	r.observe(datapath.Event{
		Type: abi.EventNewFlow, SinceBoot: 101 * time.Second, Protocol: 6, DstPort: 80, SrcPort: 40000,
		Src: netip.AddrFrom4([4]byte{10, 0, 0, from}), Dst: netip.AddrFrom4([4]byte{10, 0, 0, to}),
	})
	var last string
	var n int
	err := r.store.Read(r.t.Context(), 0, 1<<62, func(f *Flow) error {
		n++
		if f.FirstRevision == r.state.View().Revision() {
			last = f.SrcName + " " + f.DstName
		}
		return nil
	}, nil)
	if err != nil {
		r.t.Fatal(err)
	}
	return last
}

// An event shows the names of the state in force, also when an address moves from one
// endpoint to another.
func TestNames(t *testing.T) {
	r := newRecording(t)
	r.create("web", 5)
	r.create("db", 6)
	step := func(want string) {
		t.Helper()
		if got := r.names(5, 6); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	step("default/web default/db")
	r.remove("web", 1)
	step(" default/db")
	r.create("thief", 5)
	step("default/thief default/db")
	// The two endpoints exchange their addresses between two events.
	r.remove("thief", 3)
	r.remove("db", 2)
	r.create("one", 6)
	r.create("two", 5)
	step("default/two default/one")
	// One endpoint gets the address of the other in its next incarnation.
	r.remove("one", 4)
	r.create("two", 6)
	step(" default/two")
}

func TestFlow(t *testing.T) {
	r := newRecording(t)
	r.create("db", 6)
	policies, _, err := policy.Parse("test", []byte(`
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: guard}
spec: {endpointSelector: {matchLabels: {app: db}}, ingressDeny: [{fromEntities: [world]}]}`), policy.Options{Cluster: "c"})
	if err != nil {
		t.Fatal(err)
	}
	r.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policies[0].Set}})
	_, tables := r.inForce()
	var row uint64
	for p := range tables.Policy.All() {
		row = p.Value.Row
	}
	world, db := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("10.0.0.6")
	for _, e := range []datapath.Event{
		{Type: abi.EventDrop, Reason: abi.PolicyDenied, Direction: abi.Ingress, SinceBoot: 100 * time.Second, Protocol: 1, SrcPort: 8, DstPort: 0, Src: world, Dst: db, SrcPeer: uint64(abi.IdentityWorldIPv4), DstPeer: 256, Row: row},
		{Type: abi.EventDrop, Reason: abi.PolicyDenied, Direction: abi.Ingress, SinceBoot: 103 * time.Second, Protocol: 1, SrcPort: 8, DstPort: 0, Src: world, Dst: db, SrcPeer: uint64(abi.IdentityWorldIPv4), DstPeer: 256, Row: row},
		{Type: abi.EventDrop, Drift: &datapath.Drift{}},
		{Type: abi.EventClosed, Src: world, Dst: db},
		{Type: abi.EventAudited, Reason: abi.PolicyDefaultDeny, Direction: abi.Ingress, SinceBoot: 104 * time.Second, Protocol: 6, SrcPort: 4000, DstPort: 80, Src: world, Dst: db, SrcPeer: uint64(abi.IdentityWorldIPv4), DstPeer: 256},
	} {
		r.observe(e)
	}
	var got []Flow
	if err := r.store.Read(t.Context(), 0, 1<<62, func(f *Flow) error { got = append(got, *f); return nil }, nil); err != nil {
		t.Fatal(err)
	}
	want := []Flow{{
		Key: Key{
			Src: world, Dst: db, DstName: "default/db", SrcIdentity: abi.IdentityWorldIPv4, DstIdentity: 256, Protocol: 1, Port: 8,
			Verdict: Dropped, Reason: abi.PolicyDenied, Direction: abi.Ingress, Row: row,
		},
		Rules: []string{"cnp/default/guard ingressDeny[0]"}, Count: 2, FirstNS: 1_000_000_000_000, LastNS: 1_003_000_000_000, FirstRevision: 3, LastRevision: 3,
	}, {
		Key: Key{
			Src: world, Dst: db, DstName: "default/db", SrcIdentity: abi.IdentityWorldIPv4, DstIdentity: 256, Protocol: 6, Port: 80,
			Verdict: Audited, Reason: abi.PolicyDefaultDeny, Direction: abi.Ingress,
		},
		Count: 1, FirstNS: 1_004_000_000_000, LastNS: 1_004_000_000_000, FirstRevision: 3, LastRevision: 3,
	}}
	if diff := cmp.Diff(want, got, cmp.Comparer(func(a, b netip.Addr) bool { return a == b })); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}

	// The rules of a deleted row are still known.
	r.Admin(&eventpb.Event{Payload: &eventpb.Event_PolicyDeleted{PolicyDeleted: &eventpb.PolicyDeleted{Ref: policies[0].Set.Ref}}})
	if e := r.Explain(datapath.Event{Type: abi.EventDrop, Row: row}); e.Cause == nil || len(e.Cause.Rules) != 1 {
		t.Errorf("the rules of a deleted row: %+v", e.Cause)
	}
}
