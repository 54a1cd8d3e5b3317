package api_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/api/apilevel"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// chained returns a log that sets a namespace for each letter.
func chained(letters string) (records []*varvev1.Record) {
	var before log.Hash
	for i, name := range letters {
		e := &eventpb.Event{
			Stream: "namespace/" + string(name), Payload: &eventpb.Event_NamespaceSet{NamespaceSet: &eventpb.NamespaceSet{Name: string(name)}},
		}
		event, err := log.Marshal(e)
		if err != nil {
			panic(err)
		}
		leaf := log.Leaf(event)
		chain := log.Next(before, leaf)
		records = append(records, &varvev1.Record{
			Revision: uint64(i + 1), Kind: "namespace-set", Event: e, Leaf: leaf[:], Chain: chain[:],
		})
		before = chain
	}
	return records
}

// logNode is a node with a fixed log.
type logNode struct {
	varvev1connect.UnimplementedLogServiceHandler
	records []*varvev1.Record
	epoch   uint64
	deleted uint64        // so many records are gone
	old     bool          // it is older than the last release
	cutOff  bool          // it has no leader
	starts  time.Duration // it is down until then
	// After it has sent the revision failsAt, it refuses all calls with failure. Without one, it is silent.
	failsAt uint64
	failure connect.Code
	failed  atomic.Bool
}

func (n *logNode) fail(ctx context.Context) error {
	if n.failed.Store(true); n.failure == 0 {
		<-ctx.Done()
		return ctx.Err()
	}
	return connect.NewError(n.failure, errors.New("as the test wants"))
}

func (n *logNode) Subscribe(
	ctx context.Context, req *connect.Request[varvev1.SubscribeRequest], stream *connect.ServerStream[varvev1.Record],
) error {
	if n.failed.Load() {
		return n.fail(ctx)
	}
	after, head, marks := req.Msg.After, uint64(len(n.records)), req.Msg.Marks
	if marks {
		stream.ResponseHeader().Set(socket.EpochHeader, fmt.Sprint(n.epoch))
	}
	needsLeader := req.Header().Get(api.LinearizableHeader) != "" || (marks && after > head)
	switch {
	case n.cutOff && needsLeader:
		return connect.NewError(connect.CodeUnavailable, errors.New("no leader"))
	case req.Msg.Tail != nil:
		after = head
	case after > head || (after > 0 && !cmp.Equal(n.records[after-1].Chain, req.Msg.AfterChain)):
		return connect.NewError(connect.CodeFailedPrecondition, errors.New("this log differs"))
	case after < n.deleted:
		return connect.NewError(connect.CodeOutOfRange, errors.New("deleted"))
	}
	err := stream.Send(nil)
	for _, r := range n.records[after:] {
		if wanted := req.Msg.Filter.GetStreamPrefixes(); wanted == nil || wanted[0] == r.Event.Stream {
			err = errors.Join(err, stream.Send(r))
		}
		if r.Revision == n.failsAt {
			return n.fail(ctx)
		}
	}
	for range timing.Every(ctx, 2*time.Second) {
		if marks {
			err = stream.Send(&varvev1.Record{Revision: head, Chain: n.records[head-1].Chain, Mark: &varvev1.Mark{Epoch: n.epoch, Head: head}})
		}
	}
	return err
}

func (n *logNode) status(
	ctx context.Context, req *connect.Request[varvev1.StatusRequest],
) (*connect.Response[varvev1.StatusResponse], error) {
	if n.cutOff && req.Header().Get(api.LinearizableHeader) != "" {
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("no leader"))
	}
	if n.failed.Load() {
		return nil, n.fail(ctx)
	}
	return connect.NewResponse(&varvev1.StatusResponse{Epoch: n.epoch, Revision: uint64(len(n.records))}), nil
}

// pipes is a listener in memory, so that synctest can advance the time.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if c, open := <-p; open {
		return c, nil
	}
	return nil, net.ErrClosed
}
func (p pipes) Close() error { close(p); return nil }
func (pipes) Addr() net.Addr { return &net.UnixAddr{} }

func (n *logNode) serve(t *testing.T) *api.Client {
	mux := http.NewServeMux()
	mux.Handle(varvev1connect.NewLogServiceHandler(n))
	mux.Handle(varvev1connect.AgentServiceStatusProcedure, connect.NewUnaryHandler(varvev1connect.AgentServiceStatusProcedure, n.status))
	srv := &http.Server{Handler: apilevel.Announce(mux), Protocols: new(http.Protocols)}
	if n.old {
		srv.Handler = mux
	}
	srv.Protocols.SetHTTP1(true)
	srv.Protocols.SetUnencryptedHTTP2(true)
	listener, began := make(pipes, 100), time.Now()
	var serving sync.WaitGroup
	serving.Go(func() { _ = srv.Serve(listener) })
	c, err := api.New("/unused", api.WithDialer(func(context.Context) (net.Conn, error) {
		if time.Since(began) < n.starts {
			return nil, errors.New("down")
		}
		near, far := net.Pipe()
		listener <- far
		return near, nil
	}))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		synctest.Wait()
		c.Close()
		_ = srv.Close()
		serving.Wait()
	})
	return c
}

func TestFollow(t *testing.T) {
	whole, other := chained("abcde"), chained("abxyz")
	after3 := api.Position{Revision: 3, Chain: whole[2].Chain}
	after3InEpoch := api.Position{Revision: 3, Chain: whole[2].Chain, Epoch: 1}
	changed := func(change func(*varvev1.Record)) []*varvev1.Record {
		records := chained("abcde")
		change(records[2])
		return records
	}
	newer := chained("a")
	newer[0].Event.ProtoReflect().SetUnknown([]byte{0xf8, 0x07, 1}) // field 127
	const never = time.Hour
	for name, tt := range map[string]struct {
		nodes  []*logNode
		from   api.Position
		stream string
		got    string
		saved  uint64
		err    error // nil: it still runs after two minutes
	}{
		"from the beginning":      {nodes: []*logNode{{records: whole}}, got: "abcde", saved: 5},
		"from a position":         {nodes: []*logNode{{records: whole}}, from: after3, got: "de", saved: 5},
		"marks move the position": {nodes: []*logNode{{records: whole}}, stream: "namespace/b", got: "b", saved: 5},
		"one node is old":         {nodes: []*logNode{{records: other, old: true}, {records: whole}}, got: "abcde", saved: 5},
		"the others start later": {
			nodes: []*logNode{{records: other, old: true}, {records: whole, starts: time.Minute}}, got: "abcde", saved: 5,
		},
		"a node that starts later": {nodes: []*logNode{{records: whole, starts: time.Minute}}, got: "abcde", saved: 5},
		"a node fails": {
			nodes: []*logNode{{records: whole, failsAt: 2, failure: connect.CodeUnavailable}, {records: whole}}, got: "abcde", saved: 5,
		},
		"a node goes silent": {nodes: []*logNode{{records: whole, failsAt: 2}, {records: whole}}, got: "abcde", saved: 5},
		"one node has the records": {
			nodes: []*logNode{{records: whole, deleted: 4}, {records: whole, starts: 30 * time.Second}}, from: after3, got: "de", saved: 5,
		},
		"a gap":                 {nodes: []*logNode{{records: whole, deleted: 4}, {records: whole, deleted: 4}}, from: after3, err: api.ErrGap},
		"a gap and a dead node": {nodes: []*logNode{{records: whole, deleted: 4}, {starts: never}}, from: after3, err: api.ErrGap},
		"a new epoch lacks some": {
			nodes: []*logNode{{records: whole}, {records: other, epoch: 1}, {starts: never}}, from: after3, err: api.ErrNewEpoch,
		},
		"a new epoch has all":     {nodes: []*logNode{{records: whole, epoch: 1}}, from: after3, got: "de", saved: 5},
		"an older epoch":          {nodes: []*logNode{{records: whole}}, from: api.Position{Epoch: 1}, err: api.ErrOtherLog},
		"the only node is behind": {nodes: []*logNode{{records: whole[:2], cutOff: true}}, from: after3},
		"it is behind an epoch":   {nodes: []*logNode{{records: whole[:2], cutOff: true}}, from: after3InEpoch},
		"it may be behind one":    {nodes: []*logNode{{records: whole, cutOff: true}}, from: after3InEpoch},
		"it has the lost events":  {nodes: []*logNode{{records: other, cutOff: true}}, from: after3InEpoch, err: api.ErrOtherLog},
		"another cluster":         {nodes: []*logNode{{records: other}}, from: after3, err: api.ErrOtherLog},
		"a newer kind of event":   {nodes: []*logNode{{records: newer}}, got: "a", saved: 1},
		"a changed event": {
			nodes: []*logNode{{records: changed(func(r *varvev1.Record) { r.Event = other[2].Event })}}, got: "ab", saved: 2, err: api.ErrOtherLog,
		},
		"a changed chain": {
			nodes: []*logNode{{records: changed(func(r *varvev1.Record) { r.Chain = other[2].Chain })}}, got: "ab", saved: 2, err: api.ErrOtherLog,
		},
		"a missing record": {
			nodes: []*logNode{{records: changed(func(r *varvev1.Record) { proto.Merge(r, whole[3]) })}}, got: "ab", saved: 2, err: api.ErrOtherLog,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var servers []*api.Client
				for _, n := range tt.nodes {
					servers = append(servers, n.serve(t))
				}
				ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
				defer cancel()
				got, saved := "", uint64(0)
				o := api.FollowOptions{From: tt.from, Save: func(at api.Position) error { saved = at.Revision; return nil }}
				if tt.stream != "" {
					o.Filter = &varvev1.Filter{StreamPrefixes: []string{tt.stream}}
				}
				err := api.Follow(ctx, servers, o, func(r *varvev1.Record) error {
					got += r.Event.GetNamespaceSet().GetName()
					return nil
				})
				if tt.err == nil {
					tt.err = context.DeadlineExceeded
				}
				if got != tt.got || saved != tt.saved || !errors.Is(err, tt.err) {
					t.Errorf("got %q, saved revision %d, ended with %v; want %q, %d, %v", got, saved, err, tt.got, tt.saved, tt.err)
				}
			})
		})
	}
}

func TestFollowEndsIfAllNodesAreOld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &logNode{records: chained("abc"), old: true}
		err := api.Follow(t.Context(), []*api.Client{n.serve(t)}, api.FollowOptions{}, func(r *varvev1.Record) error {
			return fmt.Errorf("got revision %d", r.Revision)
		})
		if !errors.As(err, new(*api.OldAgentError)) {
			t.Error(err)
		}
	})
}

func TestFollowEndsIfTheCertificateIsRevoked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := &logNode{records: chained("abc"), failsAt: 2, failure: connect.CodeUnauthenticated}
		retried := func(err error) error { return fmt.Errorf("retried %s", err.Error()) }
		// A slow function is no silence of the server.
		slow := func(*varvev1.Record) error { timing.Sleep(t.Context(), time.Minute); return nil }
		err := api.Follow(t.Context(), []*api.Client{n.serve(t)}, api.FollowOptions{OnRetry: retried}, slow)
		if connect.CodeOf(err) != connect.CodeUnauthenticated {
			t.Error(err)
		}
	})
}
