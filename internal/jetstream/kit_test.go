//go:build linux

package jetstream

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	js "github.com/nats-io/nats.go/jetstream"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/memlog"
	"github.com/varve-net/varve/internal/testkit/testleak"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestMain(m *testing.M) { os.Exit(testleak.Tests{M: m}.Run()) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// memoryLog is a log of notes.
type memoryLog struct{ *memlog.Log }

func newLog(t *testing.T, cluster string, notes int) *memoryLog {
	l := &memoryLog{memlog.New(t, cluster)}
	l.add(notes)
	return l
}

func (l *memoryLog) append(e *eventpb.Event) { l.Must(eventpb.Role_ROLE_ADMIN, "n1", e) }

func note(json string) *eventpb.Event {
	return &eventpb.Event{TimeUnixNs: time.Now().UnixNano(), Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: "test", Json: json}}}
}

var notes atomic.Int64

// add appends notes that no other log has.
func (l *memoryLog) add(n int) {
	for range n {
		l.append(note(fmt.Sprint(notes.Add(1))))
	}
}

// restore returns the log of a backup of a revision, in a new epoch.
func (l *memoryLog) restore(revision log.Revision, epoch uint64) *memoryLog {
	c := &memoryLog{l.UpTo(revision)}
	c.append(&eventpb.Event{TimeUnixNs: time.Now().UnixNano(), Payload: &eventpb.Event_ClusterRecovered{
		ClusterRecovered: &eventpb.ClusterRecovered{Epoch: epoch, Node: "n1", Revision: uint64(revision)},
	}})
	return c
}

// lines returns what [broker.read] must show for the revisions from first to last.
func (l *memoryLog) lines(epoch uint64, first, last log.Revision) (lines []string) {
	for _, r := range l.Records[first-1 : last] {
		lines = append(lines, fmt.Sprintf("%s %d %d %s", log.PeekKind(r.Event), epoch, r.Revision, r.Chain))
	}
	return lines
}

func (l *memoryLog) all() []string { return l.lines(0, 1, l.View().Revision()) }

// testNode runs a feed.
type testNode struct {
	*Feed
	t     *testing.T
	leads atomic.Bool
	stop  func()
}

func start(t *testing.T, l *memoryLog, urls string, leads bool, changes ...func(*Config)) *testNode {
	n := &testNode{t: t}
	n.leads.Store(leads)
	c := Config{
		URLs: urls, Cluster: l.Cluster, Node: "n1", File: filepath.Join(t.TempDir(), "position"), Log: l, Past: past.New(past.Config{Log: l}),
		Leads: n.leads.Load, Fetching: func() bool { return false }, Interval: 200 * time.Millisecond, Logger: slog.New(slog.DiscardHandler),
	}
	for _, change := range changes {
		change(&c)
	}
	n.Feed = New(c)
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	n.stop = func() { cancel(); running.Wait() }
	t.Cleanup(n.stop)
	return n
}

// says waits until the check has a text, and fails or not.
func (n *testNode) says(fails bool, want string) {
	n.t.Helper()
	testwait.Until(n.t, "the check says "+want, func(ctx context.Context) error {
		text, err := n.check(ctx)
		text += fmt.Sprint(" / ", err)
		if (err != nil) != fails || !strings.Contains(text, want) {
			return fmt.Errorf("it says: %s", text)
		}
		return nil
	})
}

func (n *testNode) reaches(revision log.Revision) {
	n.t.Helper()
	testwait.Until(n.t, fmt.Sprint("the stream has revision ", revision), func(ctx context.Context) error {
		if text, err := n.check(ctx); n.Fed() < revision {
			return fmt.Errorf("%s / %v", text, err)
		}
		return nil
	})
}

func (n *testNode) catchesUp() { n.t.Helper(); n.reaches(n.Log.View().Revision()) }

// broker is the user's NATS, with a stock client.
type broker struct {
	t       *testing.T
	servers []*server.Server
	conn    *nats.Conn
	js      js.JetStream
}

func serve(t *testing.T, o *server.Options) *server.Server {
	o.Host, o.JetStream, o.NoLog, o.NoSigs = "127.0.0.1", true, true, true
	s, err := server.NewServer(o.Clone())
	must(t, err)
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(testwait.Patience) {
		t.Fatal("nats-server does not start")
	}
	return s
}

// newBroker starts one server, or a cluster. Its addresses are relays, so a server can restart on another port.
func newBroker(t *testing.T, size int) (*broker, []*relay) {
	b := &broker{t: t}
	var clients, routes []*relay
	var routeURLs []*url.URL
	for range size {
		clients, routes = append(clients, newRelay(t)), append(routes, newRelay(t))
		routeURLs = append(routeURLs, &url.URL{Scheme: "nats", Host: routes[len(routes)-1].Addr().String()})
	}
	b.servers = make([]*server.Server, size)
	for i := range size {
		o := &server.Options{ServerName: fmt.Sprint("s", i), Port: -1, StoreDir: t.TempDir(), MaxPayload: 32 << 10}
		if size > 1 {
			o.Cluster = server.ClusterOpts{Name: "user", Host: "127.0.0.1", Port: -1, NoAdvertise: true}
			o.Routes = slices.Delete(slices.Clone(routeURLs), i, i+1)
		}
		clients[i].restart = func() {
			b.servers[i] = serve(t, o)
			clients[i].target.Store(b.servers[i].Addr().String())
			if size > 1 {
				routes[i].target.Store(b.servers[i].ClusterAddr().String())
			}
		}
		clients[i].stop = func() {
			clients[i].target.Store("")
			routes[i].target.Store("")
			b.servers[i].Shutdown()
			b.servers[i].WaitForShutdown()
		}
		clients[i].restart()
	}
	b.connect(urlsOf(clients))
	return b, clients
}

func (b *broker) connect(urls string, options ...nats.Option) {
	var err error
	// nats.go does not close a connection whose handshake fails while it reconnects.
	options = append(options, nats.SetCustomDialer(&dialer{ctx: b.t.Context()}))
	b.conn, err = nats.Connect(urls,
		append(options, nats.Timeout(testwait.Patience), nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond))...)
	must(b.t, err)
	b.t.Cleanup(b.conn.Close)
	b.js, err = js.New(b.conn, js.WithDefaultTimeout(testwait.Patience))
	must(b.t, err)
}

// single starts one server with a stream.
func single(t *testing.T, changes ...func(*js.StreamConfig)) (*broker, string) {
	b, relays := newBroker(t, 1)
	b.create(changes...)
	return b, urlsOf(relays)
}

// call repeats a call until JetStream has a leader that answers it.
func (b *broker) call(what string, try func(context.Context) error) {
	b.t.Helper()
	testwait.Until(b.t, what, func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		return try(ctx)
	})
}

func (b *broker) create(changes ...func(*js.StreamConfig)) {
	b.t.Helper()
	c := js.StreamConfig{
		Name: "AUDIT", Subjects: []string{"varve.>", "other"}, Replicas: len(b.servers), AllowAtomicPublish: true, AllowDirect: true,
	}
	for _, change := range changes {
		change(&c)
	}
	b.call("a stream", func(ctx context.Context) error { _, err := b.js.CreateOrUpdateStream(ctx, c); return err })
}

func (b *broker) stream() (s js.Stream) {
	b.t.Helper()
	b.call("the stream", func(ctx context.Context) (err error) {
		s, err = b.js.Stream(ctx, "AUDIT")
		if err == nil && len(b.servers) > 1 && s.CachedInfo().Cluster.Leader == "" {
			err = fmt.Errorf("no leader")
		}
		return err
	})
	return s
}

// messages returns what a stock consumer gets.
func (b *broker) messages(filter string) (all []js.Msg) {
	b.t.Helper()
	s := b.stream()
	var count int
	var c js.Consumer
	b.call("a consumer", func(ctx context.Context) error {
		info, err := s.Info(ctx, js.WithSubjectFilter(filter))
		if err != nil {
			return err
		}
		count = 0
		for _, n := range info.State.Subjects {
			count += int(n)
		}
		c, err = s.CreateConsumer(ctx, js.ConsumerConfig{
			FilterSubject: filter, AckPolicy: js.AckNonePolicy, Replicas: 1, InactiveThreshold: time.Hour,
		})
		return err
	})
	testwait.Until(b.t, "the messages", func(context.Context) error {
		if len(all) == count {
			return nil
		}
		batch, err := c.Fetch(count-len(all), js.FetchMaxWait(testwait.Patience))
		if err != nil {
			return err
		}
		for m := range batch.Messages() {
			all = append(all, m)
		}
		return fmt.Errorf("%d of %d: %v", len(all), count, batch.Error())
	})
	return all
}

// read returns a line for each message of a feed. It checks that headers, JSON and the event's hash agree.
func (b *broker) read(subject string) (lines []string) {
	b.t.Helper()
	for _, m := range b.messages(subject + ".*") {
		h, kind := m.Headers(), strings.TrimPrefix(m.Subject(), subject+".")
		if h.Get("Varve-Notice") != "" {
			_, next, _ := strings.Cut(string(m.Data()), `"nextRevision":"`)
			next, _, _ = strings.Cut(next, `"`)
			lines = append(lines, fmt.Sprintf("%s %s %s %s", kind, h.Get("Varve-Epoch"), h.Get("Varve-Notice"), next))
		}
		if h.Get("Varve-Revision") == "" {
			continue
		}
		var r varvev1.Record
		must(b.t, pbjson.Unmarshal(m.Data(), &r))
		if h.Get("Varve-Omitted-Bytes") == "" {
			event, err := log.Marshal(r.Event)
			if must(b.t, err); log.Leaf(event) != log.Hash(r.Leaf) {
				b.t.Fatalf("the event does not have its hash: %s", m.Data())
			}
		}
		if r.Kind != kind || strconv.FormatUint(r.Revision, 10) != h.Get("Varve-Revision") || log.Hash(r.Chain).String() != h.Get("Varve-Chain") {
			b.t.Fatalf("%s has the headers %v and the data %s", m.Subject(), h, m.Data())
		}
		lines = append(lines, fmt.Sprintf("%s %s %d %x", kind, h.Get("Varve-Epoch"), r.Revision, r.Chain))
	}
	return lines
}

func (b *broker) has(subject string, want ...[]string) {
	b.t.Helper()
	if diff := cmp.Diff(slices.Concat(want...), b.read(subject)); diff != "" {
		b.t.Fatalf("the stream differs from the log (-want +got):\n%s", diff)
	}
}

func noticeLine(epoch int, kind string, next int) []string {
	return []string{fmt.Sprintf("feed-notice %d %s %d", epoch, kind, next)}
}

// relay is the link to a server.
type relay struct {
	net.Listener
	target        atomic.Value // the server's address; empty: it is down
	cutAfter      atomic.Int64 // a new connection breaks after the client has sent this many bytes; 0: never
	cuts          atomic.Int64
	stop, restart func() // the server
}

func newRelay(t *testing.T) *relay {
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	r := &relay{Listener: listener}
	r.target.Store("")
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go r.carry(client)
		}
	}()
	return r
}

func (r *relay) carry(client net.Conn) {
	defer client.Close()
	target := r.target.Load().(string)
	if target == "" {
		return
	}
	upstream, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	defer upstream.Close()
	go func() { io.Copy(client, upstream); client.Close() }()
	if limit := r.cutAfter.Load(); limit == 0 {
		io.Copy(upstream, client)
	} else if _, err := io.CopyN(upstream, client, limit); err == nil {
		r.cuts.Add(1)
	}
}

func urlsOf(relays []*relay) string {
	var urls []string
	for _, r := range relays {
		urls = append(urls, "nats://"+r.Addr().String())
	}
	return strings.Join(urls, ",")
}
