package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"
	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log/eventpb"
)

// natsStream starts a NATS server without a port, and returns its only stream.
func natsStream(t *testing.T, token string) (*natsserver.Server, jetstream.Stream) {
	s, err := natsserver.NewServer(&natsserver.Options{
		DontListen: true, JetStream: true, StoreDir: t.TempDir(), Authorization: token,
		AuthTimeout: patience.Seconds(), NoLog: true, NoSigs: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	conn, err := nats.Connect("", nats.InProcessServer(s), nats.Token(token), nats.Timeout(patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(patience))
	if err != nil {
		t.Fatal(err)
	}
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "AUDIT", Subjects: []string{"varve.>"}, AllowAtomicPublish: true})
	if err != nil {
		t.Fatal(err)
	}
	return s, stream
}

// serveNATS passes the connections of a listener to a server.
func serveNATS(listener net.Listener, s *natsserver.Server) {
	for {
		client, err := listener.Accept()
		if err != nil {
			return
		}
		inner, err := s.InProcessConn()
		if err != nil {
			client.Close()
			return
		}
		go func() { io.Copy(client, inner); client.Close() }()
		go func() { io.Copy(inner, client); inner.Close() }()
	}
}

// recordsAsJSON returns the records of a node from a revision on, as its API shows them.
func recordsAsJSON(ctx context.Context, m *testcluster.Machine, first uint64) (all []string, err error) {
	records, err := m.Client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{First: first}))
	if err != nil {
		return nil, err
	}
	defer records.Close()
	for records.Receive() {
		text, err := pbjson.Marshal(records.Msg())
		if err != nil {
			return nil, err
		}
		all = append(all, string(text))
	}
	return all, records.Err()
}

// The stream must equal the log after an outage of NATS and the death of a leader. It must be told of a restore, and
// of what retention has deleted.
func TestJetStreamGetsTheLog(t *testing.T) {
	t.Parallel()
	const token = "hunter2"
	w := newTestCluster(t)
	host := w.AddMachine("nats")
	address := netip.AddrPortFrom(host.Addr, 4222).String()
	var listener net.Listener // at first the kernel takes its connections, and nobody answers
	w.Must(host.NS.Do(func() (err error) {
		listener, err = new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		return err
	}))
	defer listener.Close()
	credentials := t.TempDir()
	w.Must(os.WriteFile(filepath.Join(credentials, "token"), []byte(token), 0o600))
	metrics := netip.MustParseAddrPort("127.0.0.1:9962")
	flags := []string{"--jetstream", "nats://" + address, "--jetstream-credentials", credentials, "--prometheus-serve-addr", metrics.String()}
	n1 := w.machine("n1")
	w.Start(n1, flags...)
	n2, n3 := w.join("n2", flags...), w.join("n3", flags...)
	w.apply(n2, "while-it-hangs")
	w.checkSays(n1, "jetstream", false, address)
	w.Eventually("a lag in the metrics", func(ctx context.Context) error {
		out, err := fetchPage(ctx, n1, metrics, "/metrics")
		if !strings.Contains(out, "\nvarve_jetstream_behind_seconds ") || strings.Contains(out, "\nvarve_jetstream_behind_seconds 0\n") {
			return fmt.Errorf("the metric is missing or 0: %v", err)
		}
		return nil
	})

	server, stream := natsStream(t, token)
	go serveNATS(listener, server)
	// got waits until the stream ends with the records of m, and returns the messages before them.
	got := func(m *testcluster.Machine, first func(messages []string) uint64) (before []string) {
		t.Helper()
		w.Eventually("the log in the stream", func(ctx context.Context) error {
			info, err := stream.Info(ctx)
			if err != nil {
				return err
			}
			var messages []string
			for sequence := range info.State.LastSeq {
				message, err := stream.GetMsg(ctx, sequence+1)
				if err != nil {
					return err
				}
				messages = append(messages, string(message.Data))
			}
			want, err := recordsAsJSON(ctx, m, first(messages))
			if err != nil {
				return err
			}
			before = messages[:max(0, len(messages)-len(want))]
			if diff := cmp.Diff(want, messages[len(before):]); diff != "" {
				return fmt.Errorf("%.2000s", diff)
			}
			return nil
		})
		return before
	}
	whole := func(m *testcluster.Machine) {
		t.Helper()
		if extra := got(m, func([]string) uint64 { return 1 }); len(extra) > 0 {
			t.Fatalf("the stream has more than the log: %q", extra)
		}
	}
	afterNotice := func(m *testcluster.Machine, kind string) {
		t.Helper()
		prefix := `{"notice":"` + kind + `","nextRevision":"`
		before := got(m, func(messages []string) (next uint64) {
			for _, text := range messages {
				fmt.Sscanf(text, prefix+"%d", &next)
			}
			return next
		})
		if len(before) == 0 || !strings.HasPrefix(before[len(before)-1], prefix) {
			t.Fatalf("the stream has no notice %q before the events", kind)
		}
	}
	whole(n1)

	t.Log("the leader dies")
	leader := w.node(w.voters(3).Leader)
	rest := slices.DeleteFunc([]*testcluster.Machine{n1, n2, n3}, func(m *testcluster.Machine) bool { return m == leader })
	w.Eventually("the leader stores the other voters", func(context.Context) error {
		id, err := cluster.LoadIdentity(leader.State())
		if err == nil && member.Alone(leader.State(), id.ServerID) {
			err = errors.New("it is alone")
		}
		return err
	})
	leader.Agent.Kill()
	w.apply(rest[0], "with-a-new-leader")
	whole(rest[0])
	w.checkSays(rest[1], "jetstream", true, "stream AUDIT has the log up to revision")

	t.Log("the others die, and the cluster continues from the older log of the first")
	rest[0].Agent.Kill()
	rest[1].Agent.Kill()
	w.recover(leader)
	w.Start(leader, flags...)
	afterNotice(leader, "rewind")

	t.Log("retention waits for the feed, but not for ever")
	leader.Agent.Stop()
	w.Start(leader, "--jetstream", "nats://"+address, "--history-max-bytes", "1") // without the token
	for range 4 {                                                                 // enough for a few segments
		note := &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "filler", Json: `"` + strings.Repeat("x", 60_000) + `"`}}}
		_, err := leader.Client.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{note}}))
		if err != nil {
			t.Fatal(err)
		}
	}
	w.Eventually("a deletion", func(context.Context) error {
		if said := leader.Agent.Log(); !strings.Contains(said, "twice its size limit") || !strings.Contains(said, "retention deleted") {
			return fmt.Errorf("the agent says:\n%s", said)
		}
		return nil
	})
	leader.Agent.Stop()
	w.Start(leader, flags...)
	afterNotice(leader, "gap")
	w.checkSays(leader, "jetstream", true, "retention deleted the revisions")
}
