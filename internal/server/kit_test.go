package server

import (
	"context"
	"crypto/ed25519"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/endpoint"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/serving"
	"github.com/varve-net/varve/internal/kit/fit"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testevent"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

const (
	testCluster = "test"
	testNode    = "n1"
)

// kit is a server with a real log and a real projection, but without a kernel and containers.
type kit struct {
	*api.Client
	log    *raftlog.Log
	flows  *flows.Store
	socket string
	stop   context.CancelFunc // of the server
	server *Server
}

func newKit(t testing.TB, change ...func(*Config)) *kit {
	t.Helper()
	dir := t.TempDir()
	id, err := cluster.LoadOrCreateIdentity(dir, testCluster, testNode)
	if err != nil {
		t.Fatal(err)
	}
	logger := slog.New(slog.DiscardHandler)
	rlog, err := raftlog.Open(t.Context(), raftlog.Config{
		Dir: filepath.Join(dir, "log"), Cluster: testCluster, Raft: cluster.RaftConfig(id), Logger: logger,
		SegmentBytes: 4096,
	})
	if err != nil {
		t.Fatal(err)
	}
	k := &kit{log: rlog, flows: openFlows(t), socket: filepath.Join(dir, "varve.sock")}
	listener, err := serving.Bind(k.socket, "", "")
	if err != nil {
		t.Fatal(err)
	}
	config := Config{
		Listener: listener, Cluster: testCluster, Node: testNode, Logger: logger,
		Info: Info{Version: "test", Cluster: testCluster, Node: testNode, PID: os.Getpid()},
		Log:  rlog, Projector: projector{rlog}, Endpoints: endpoints{}, Kernel: kernel{}, Monitor: monitor{},
		Flows: k.flows, Past: past.New(past.Config{Log: rlog, Cluster: testCluster, Checkpoints: rlog.History()}), Signer: signer{rlog, testKey},
	}
	config.Fit = &fit.Checker{
		Node: testNode, Tables: func() *projections.Tables { return config.Projector.Current() },
		Room: func() fit.Room {
			return fit.Room{Sizes: config.Kernel.Capacities(), Largest: config.Kernel.Capacities()}
		},
	}
	for _, fn := range change {
		fn(&config)
	}
	srv := New(config)
	k.server = srv
	ctx, stop := context.WithCancel(context.Background())
	served := make(chan error, 1)
	k.stop = stop
	go func() { served <- srv.Serve(ctx) }()
	if k.Client, err = api.New(k.socket, api.WithoutSession()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		k.Client.Close()
		stop()
		if err := <-served; err != nil {
			t.Errorf("serve: %v", err)
		}
		closing, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := rlog.Close(closing); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	k.node(t, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: &eventpb.NodeJoined{Name: testNode, Key: testKey.Public().(ed25519.PublicKey), EndpointCidrs: []string{"10.1.0.0/24"}}}})
	return k
}

// node appends an event as the node itself.
func (k *kit) node(t testing.TB, e *eventpb.Event) {
	t.Helper()
	k.fact(t, testNode, e)
}

// elsewhere appends an event as another node.
func (k *kit) elsewhere(t *testing.T, e *eventpb.Event) {
	t.Helper()
	k.fact(t, "n2", e)
}

func (k *kit) fact(t testing.TB, node string, e *eventpb.Event) {
	t.Helper()
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "test"}
	e.Origin = &eventpb.Origin{Cluster: testCluster, Node: node}
	stream, err := log.StreamOf(e)
	if err != nil {
		t.Fatal(err)
	}
	e.Stream = stream
	if n, ok := k.log.View().Node(node); ok {
		e.JournalSeq = n.JournalSeq + 1
	} else {
		e.JournalSeq = 1
	}
	r, err := k.log.Append(t.Context(), e)
	if err != nil || r[0].Outcome != log.OutcomeApplied {
		t.Fatalf("%s: %+v, %v", stream, r, err)
	}
}

// endpoint records an endpoint with a label app.
func (k *kit) endpoint(t *testing.T, name, app, addr string, last byte) {
	t.Helper()
	k.node(t, testevent.Endpoint(testNode, name, last, func(e *eventpb.EndpointCreated) {
		e.Labels["app"], e.Addresses = app, [][]byte{{10, 1, 0, last}}
	}))
}

// projector computes tables when they are needed, and writes to no kernel.
type projector struct{ log *raftlog.Log }

func (p projector) Wait(ctx context.Context, rev log.Revision) error { return p.log.Wait(ctx, rev) }

func (p projector) Current() *projections.Tables {
	t, err := projections.Build(p.log.View(), testNode)
	if err != nil {
		return nil
	}
	return t
}

func (p projector) Hold(_ context.Context, fn func(fsm.View, *projections.Tables) error) error {
	return fn(p.log.View(), p.Current())
}

func (p projector) InForce() (fsm.View, *projections.Tables) { return p.log.View(), p.Current() }

func (p projector) Err() error { return nil }

type endpoints struct{}

func (endpoints) Add(context.Context, string, endpoint.Spec) (fsm.EndpointRef, bool, error) {
	return fsm.EndpointRef{}, false, connect.NewError(connect.CodeUnimplemented, nil)
}

func (endpoints) Configure(context.Context, string, fsm.EndpointRef, endpoint.Options) error {
	return nil
}

func (endpoints) SetLabels(context.Context, string, fsm.EndpointRef, map[string]string, []string) error {
	return nil
}

func (endpoints) Delete(context.Context, string, fsm.EndpointRef) (bool, error) { return false, nil }

func (endpoints) Detach(context.Context, string, endpoint.Attachment) (bool, error) {
	return false, nil
}

func (endpoints) Collect(context.Context, string, string, []endpoint.Attachment) ([]fsm.EndpointRef, error) {
	return nil, nil
}

func (endpoints) State(fsm.EndpointRef) string { return "ready" }

type kernel struct{}

func (kernel) KernelTables(context.Context) (*projections.Tables, error) {
	return &projections.Tables{}, nil
}

func (kernel) Verify(_ context.Context, hold func(func(*projections.Tables)) error) (*projections.Tables, []datapath.Difference, error) {
	differences := []datapath.Difference{{Map: "policy", Kind: datapath.Missing, Key: "some row", Want: "allow"}}
	return &projections.Tables{}, differences, hold(func(*projections.Tables) {})
}

func (kernel) Flows(context.Context, func(datapath.Flow) error) error { return nil }

func (kernel) Counters() ([]datapath.Counter, uint64, error) { return nil, 7, nil }

func (kernel) Capacities() map[string]int { return map[string]int{"policy": 100} }

func (kernel) MapUses() []datapath.MapUse { return nil }

func (kernel) NATRows(context.Context) ([]datapath.NATRow, error) { return nil, nil }

func (kernel) UnansweredForwards(context.Context, func(datapath.Opening, time.Duration)) error {
	return nil
}

func (kernel) Ifindex(uint32) int { return 42 }

func (kernel) Names(context.Context) ([]datapath.NameRow, error) { return nil, nil }

type monitor struct{}

func (monitor) Subscribe(ctx context.Context, _ func(*flows.ExplainedEvent, uint64) error) error {
	<-ctx.Done()
	return ctx.Err()
}

func codeIs(t *testing.T, err error, want connect.Code) {
	t.Helper()
	if got := connect.CodeOf(err); err == nil || got != want {
		t.Fatalf("got %v, want code %s", err, want)
	}
}
