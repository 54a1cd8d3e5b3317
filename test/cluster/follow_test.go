package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/netns"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

// goReader is a call of api.Follow.
type goReader struct {
	stop func()

	mu      sync.Mutex
	records []*varvev1.Record
	at      api.Position
	node    string
	err     error
}

// follow starts a reader that knows all nodes.
func (w *testCluster) follow(from api.Position, filter *varvev1.Filter) *goReader {
	var servers []*api.Client
	for _, m := range w.nodes {
		c, err := api.New(m.Socket())
		w.Must(err)
		w.Cleanup(c.Close)
		servers = append(servers, c)
	}
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	r := &goReader{stop: func() { cancel(); running.Wait() }}
	w.Cleanup(r.stop)
	locked := func(do func()) {
		r.mu.Lock()
		defer r.mu.Unlock()
		do()
	}
	running.Go(func() {
		err := api.Follow(ctx, servers, api.FollowOptions{
			From: from, Filter: filter,
			Save:      func(at api.Position) error { locked(func() { r.at = at }); return nil },
			OnConnect: func(_ *api.Client, node string) { locked(func() { r.node = node }) },
		}, func(m *varvev1.Record) error { locked(func() { r.records = append(r.records, m) }); return nil })
		locked(func() { r.err = err })
	})
	return r
}

// now returns a copy of what the reader has.
func (r *goReader) now() *goReader {
	r.mu.Lock()
	defer r.mu.Unlock()
	return &goReader{records: slices.Clip(r.records), at: r.at, node: r.node, err: r.err}
}

func (w *testCluster) reaches(r *goReader, revision uint64) {
	w.Helper()
	w.Eventually(fmt.Sprint("a reader at revision ", revision), func(context.Context) error {
		if now := r.now(); now.at.Revision < revision {
			return errors.Join(fmt.Errorf("it is at %d on %s", now.at.Revision, now.node), now.err)
		}
		return nil
	})
}

func (w *testCluster) endsWith(r *goReader, want error) {
	w.Helper()
	testwait.True(w, "the end of a reader", func() bool { return r.now().err != nil })
	if err := r.now().err; !errors.Is(err, want) {
		w.Errorf("a reader ends with %q, want %q", err, want)
	}
}

// curl subscribes at a node. It asks for no marks.
func (w *testCluster) curl(m *testcluster.Machine, after *varvev1.Record) *netns.Process {
	w.Helper()
	body, err := pbjson.Marshal(&varvev1.SubscribeRequest{After: after.GetRevision(), AfterChain: after.GetChain()})
	w.Must(err)
	p, err := netns.Start(m.NS, "curl", "-sN", "--unix-socket", m.Socket(), "-H",
		"Content-Type:application/json", "-d", string(body), "http://varve/varve.v1.LogService/Subscribe")
	w.Must(err)
	w.Cleanup(p.Kill)
	return p
}

// curled returns the records that curl has printed, and the lines that are none.
func curled(p *netns.Process) (records []*varvev1.Record, rest string) {
	for line := range strings.Lines(p.Log()) {
		if r := new(varvev1.Record); pbjson.Unmarshal([]byte(line), r) == nil {
			records = append(records, r)
		} else {
			rest += line
		}
	}
	return records, rest
}

// curlSays waits until curl has printed a text.
func (w *testCluster) curlSays(p *netns.Process, text string) {
	w.Helper()
	w.Eventually("curl prints "+text, func(context.Context) error {
		if !strings.Contains(p.Log(), text) {
			_, rest := curled(p)
			return fmt.Errorf("besides records it has printed %q", rest)
		}
		return nil
	})
}

// records returns the log of a node.
func (w *testCluster) records(m *testcluster.Machine, req *varvev1.ReadRequest) (all []*varvev1.Record) {
	w.Helper()
	stream, err := m.Client.Log.Read(w.Context(), connect.NewRequest(req))
	w.Must(err)
	for stream.Receive() {
		all = append(all, stream.Msg())
	}
	w.Must(stream.Err(), stream.Close())
	return all
}

// applyAgain applies a policy as soon as there is a leader, and returns the node's revision after that.
func (w *testCluster) applyAgain(m *testcluster.Machine, name string) uint64 {
	w.Helper()
	w.Eventually("the policy "+name, func(ctx context.Context) error {
		_, err := m.Client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: fmt.Sprintf(policy, name)}))
		return err
	})
	return w.records(m, &varvev1.ReadRequest{Tail: 1})[0].Revision
}

// Readers get exactly the log while leaders die, links are cut and retention deletes records. They get an error when
// they cannot.
func TestReadersGetTheLog(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	w.Settings += "node-silent-after: 6s\nhistory-max-bytes: 262144\ncheckpoint-events: 256\nsnapshot-threshold: 16\n"
	w.Start(w.machine("n1"))
	w.join("n2")
	w.join("n3")
	worker := w.join("w1", "--voter=false")
	without := func(name string) []*testcluster.Machine {
		return slices.DeleteFunc(slices.Clone(w.nodes[:3]), func(m *testcluster.Machine) bool { return m.Name == name })
	}
	policies := &varvev1.Filter{StreamPrefixes: []string{"policy"}, Related: true}
	all, filtered := w.follow(api.Position{}, nil), w.follow(api.Position{}, policies)

	// An election ends no stream.
	leader := w.node(w.voters(3).Leader)
	voter := without(leader.Name)[0]
	curls := []*netns.Process{w.curl(voter, nil), w.curl(worker, nil)}
	w.applyAgain(leader, "first")
	leader.Agent.Kill()
	w.reaches(all, w.applyAgain(voter, "elected"))
	for _, p := range curls {
		w.curlSays(p, "default/elected")
	}
	w.Restart(leader)
	w.voters(3)

	// A voter and a worker that are cut off say so. Readers of Go leave them.
	w.equal()
	plug := func(in bool) {
		w.Must(voter.Plug(in), worker.Plug(in))
	}
	plug(false)
	stranded := w.follow(api.Position{}, nil)
	head := w.applyAgain(leader, "meanwhile")
	for _, p := range curls {
		w.curlSays(p, `{"error":{"code":"unavailable","message":"this node has lost its leader`)
	}
	page, err := worker.Client.Traffic.Timeline(t.Context(), connect.NewRequest(&varvev1.TimelineRequest{}))
	if err != nil || page.Msg.LeaderLost == "" {
		t.Errorf("the web UI does not learn of the lost leader: %v", err)
	}
	for _, r := range []*goReader{all, filtered, stranded} {
		w.reaches(r, head)
	}
	stranded.stop()
	got := map[string][]*varvev1.Record{"Follow": all.now().records, "a later Follow": stranded.now().records}
	before, _ := curled(curls[1])
	resumed := w.curl(leader, before[len(before)-1])
	w.curlSays(resumed, "default/meanwhile")
	after, _ := curled(resumed)
	got["curl"] = append(before, after...)
	matching := w.records(leader, &varvev1.ReadRequest{Filter: policies})
	last := matching[len(matching)-1]
	want := w.records(leader, &varvev1.ReadRequest{Last: last.Revision})
	for reader, records := range got {
		if diff := cmp.Diff(want, records[:min(len(records), len(want))], protocmp.Transform()); diff != "" {
			t.Errorf("%s differs from the log:\n%s", reader, diff)
		}
	}
	if diff := cmp.Diff(matching, filtered.now().records, protocmp.Transform()); diff != "" {
		t.Errorf("Follow with a filter differs from the log:\n%s", diff)
	}
	resumed.Kill()
	plug(true)
	w.voters(3)

	// Retention deletes the last record that the filter has kept. A mark is still a good position.
	for round := range 10 { // nodes keep 4,096 records in memory
		req := new(varvev1.AppendRequest)
		for i := range 500 {
			// Random text stays large when it is packed. So the records exceed the limit, however few checkpoints a node has.
			set := &eventpb.NamespaceSet{Name: "busy", Labels: map[string]string{"a": rand.Text() + rand.Text(), "b": rand.Text() + rand.Text()}}
			req.Events = append(req.Events, &eventpb.Event{
				RequestId: fmt.Sprint(round, "-", i), Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set},
			})
		}
		answer, err := leader.Client.Log.Append(t.Context(), connect.NewRequest(req))
		w.Must(err)
		head = answer.Msg.Head
		w.reaches(all, head)
	}
	w.reaches(filtered, head)
	filtered.stop()
	for _, m := range w.nodes {
		w.Eventually("retention on "+m.Name, func(ctx context.Context) error {
			stream, err := m.Client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{First: last.Revision + 1, Last: last.Revision + 1}))
			if err != nil {
				return err
			}
			defer func() { _ = stream.Close() }()
			if stream.Receive() || connect.CodeOf(stream.Err()) != connect.CodeOutOfRange {
				return errors.Join(errors.New("the record is still there"), stream.Err())
			}
			return nil
		})
	}
	w.endsWith(w.follow(api.Position{Revision: last.Revision, Chain: last.Chain}, policies), api.ErrGap)
	filtered = w.follow(filtered.now().at, policies)

	// The cluster continues from a backup, which lacks a policy that the readers have.
	backup := filepath.Join(t.TempDir(), "backup")
	w.Varve(leader, "log", "backup", "--with-keys", backup)
	head = w.applyAgain(leader, "lost")
	w.reaches(all, head)
	w.reaches(filtered, head)
	lost := filtered.now().records
	if len(lost) != 1 || !cmp.Equal(lost[0], all.now().records[lost[0].Revision-1], protocmp.Transform()) {
		t.Fatalf("after the mark, the filter has kept %v", lost)
	}
	for _, m := range w.nodes {
		m.Agent.Kill()
	}
	w.restore(leader, backup)
	w.Varve(leader, "log", "confirm-backup", w.PrintsMatch(leader, `confirm-backup (\d+)`, "status", "-o", "wide")[1])
	w.endsWith(all, api.ErrNewEpoch)
	w.endsWith(filtered, api.ErrNewEpoch)
	w.curlSays(w.curl(leader, lost[0]), "the cluster has begun epoch 1")
}
