//go:build linux

package jetstream

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	js "github.com/nats-io/nats.go/jetstream"

	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

func TestOnceAndInOrderThroughOutages(t *testing.T) {
	t.Parallel()
	b, servers := newBroker(t, 3)
	b.create()
	l := newLog(t, "prod", 300)
	n1, n2 := start(t, l, urlsOf(servers), true), start(t, l, urlsOf(servers), false)
	n1.catchesUp()
	n2.catchesUp()

	t.Log("the stream's leader dies during a transfer, and so does the cluster's")
	leader := servers[b.stream().CachedInfo().Cluster.Leader[1]-'0']
	l.add(1000)
	leader.stop()
	n1.stop()
	n2.leads.Store(true)
	l.add(300)
	n2.catchesUp()
	leader.restart()

	t.Log("an old leader sends at the same time")
	n3 := start(t, l, urlsOf(servers), true)
	for range 10 {
		l.add(50)
		n3.catchesUp()
	}
	n3.stop()

	t.Log("all servers are down")
	for _, s := range servers {
		s.stop()
	}
	l.add(300)
	testwait.True(t, "the lag shows", func() bool { return n2.Behind() > 0 && n2.current().err != nil })
	for _, s := range servers {
		s.restart()
	}
	n2.catchesUp()
	testwait.True(t, "the lag ends", func() bool { return n2.Behind() == 0 })
	b.has("varve.prod", l.all())
}

// Two clusters with two leaders each share a stream with other publishers, and all links break in the middle of batches.
func TestSharedStreamAndBrokenLinks(t *testing.T) {
	for _, atomic := range []bool{true, false} {
		t.Run(fmt.Sprint("atomic=", atomic), func(t *testing.T) {
			t.Parallel()
			b, links := newBroker(t, 1)
			b.create(func(c *js.StreamConfig) { c.AllowAtomicPublish = atomic })
			links[0].cutAfter.Store(40_000)
			one, two := newLog(t, "one", 0), newLog(t, "two", 0)
			var nodes []*testNode
			for _, l := range []*memoryLog{one, one, two, two} {
				nodes = append(nodes, start(t, l, urlsOf(links), true))
			}
			for range 5 {
				one.add(60)
				two.add(60)
				for _, subject := range []string{"other", "varve.one.note", "varve.one.feed-notice", "other", "varve.two.unknown"} {
					_, err := b.js.Publish(t.Context(), subject, []byte("foreign"))
					must(t, err)
				}
				nodes[0].catchesUp()
			}
			for _, n := range nodes {
				n.catchesUp()
			}
			b.has("varve.one", one.all())
			b.has("varve.two", two.all())
			if links[0].cuts.Load() == 0 {
				t.Error("no link broke")
			}
			if !atomic {
				nodes[0].says(false, "allow_atomic")
			}
		})
	}
}

func TestRestoreRewinds(t *testing.T) {
	t.Parallel()
	b, url := single(t)
	first := newLog(t, "prod", 40)
	old := start(t, first, url, true)
	old.catchesUp()
	want := first.all()
	feeds := func(l *memoryLog, epoch int, next log.Revision) *testNode {
		t.Helper()
		n := start(t, l, url, true)
		n.catchesUp()
		want = slices.Concat(want, noticeLine(epoch, "rewind", int(next)), l.lines(uint64(epoch), next, l.View().Revision()))
		b.has("varve.prod", want)
		return n
	}

	t.Log("the log is shorter than the stream, and the old leader still runs")
	second := first.restore(20, 1)
	second.add(5)
	n := feeds(second, 1, 21)
	n.says(false, "replace the revisions after 20")
	old.says(false, "from another log")
	first.add(3)
	second.add(30)
	n.catchesUp()
	want = append(want, second.lines(1, 27, 56)...)
	b.has("varve.prod", want)
	old.stop()
	n.stop()

	t.Log("two restores pass before the stream hears of one, and the log is longer than the stream")
	third := second.restore(50, 2)
	third.add(20)
	third = third.restore(65, 3)
	feeds(third, 3, 51).stop()

	t.Log("a backup of the first epoch repeats a number, and has events that the stream has called replaced")
	fourth := first.restore(30, 1)
	feeds(fourth, 1, 21).stop()

	t.Log("a restore that loses nothing needs no notice")
	fifth := fourth.restore(31, 2)
	start(t, fifth, url, true).catchesUp()
	b.has("varve.prod", want, fifth.lines(2, 32, 32))
}

// Consumers may have read events that neither the stream nor the restored log has. They must not skip these revisions.
func TestRestoreRewindsAnEmptyStream(t *testing.T) {
	t.Parallel()
	b, url := single(t)
	first := newLog(t, "prod", 10)
	old := start(t, first, url, true)
	old.catchesUp()
	old.stop()
	must(t, b.stream().Purge(t.Context()))

	second := first.restore(7, 1)
	start(t, second, url, true).catchesUp()
	b.has("varve.prod", noticeLine(1, "rewind", 1), second.lines(1, 1, 8))
}

func TestAnotherClusterWithTheSameNameIsRefused(t *testing.T) {
	t.Parallel()
	b, url := single(t)
	l, longer := newLog(t, "default", 5), newLog(t, "default", 9)
	start(t, l, url, true).catchesUp()
	start(t, newLog(t, "default", 2), url, true).says(true, "--jetstream-subject")
	start(t, longer, url, true).says(true, "--jetstream-subject")
	start(t, longer, url, true, func(c *Config) { c.Subject = "varve.eu.default" }).catchesUp()
	b.has("varve.default", l.all())
	b.has("varve.eu.default", longer.all())
}

func TestRetentionOvertakesTheFeed(t *testing.T) {
	t.Parallel()
	b, url := single(t)
	l := newLog(t, "prod", 10)
	n := start(t, l, url, true)
	n.catchesUp()
	n.stop()

	l.DropUpTo(10) // no record is left, and nothing is lost
	n = start(t, l, url, true)
	n.catchesUp()
	n.stop()

	l.add(5)
	n = start(t, l, url, true)
	n.catchesUp()
	n.stop()

	l.add(15)
	l.DropUpTo(20)
	var fetched atomic.Bool
	n = start(t, l, url, true, func(c *Config) { c.Fetching = func() bool { return !fetched.Load() } })
	n.says(true, "still fetching")
	fetched.Store(true)
	n.catchesUp()
	b.has("varve.prod", l.lines(0, 1, 15), noticeLine(0, "gap", 21), l.lines(0, 21, 30))
	start(t, l, url, false).says(false, "retention deleted the revisions 16 to 20")
}

func TestTheStreamLosesItsMessages(t *testing.T) {
	t.Parallel()
	b, url := single(t)
	l := newLog(t, "prod", 10)
	n := start(t, l, url, true)
	n.catchesUp()
	file := n.File
	restart := func(meanwhile func()) {
		t.Helper()
		n.stop()
		meanwhile()
		l.add(2)
		n = start(t, l, url, true, func(c *Config) { c.File = file })
		n.says(false, fmt.Sprint("up to revision ", l.View().Revision()))
	}
	purge := func() { must(t, b.stream().Purge(t.Context())) }

	t.Log("a purge while the feed runs")
	purge()
	l.add(2)
	n.catchesUp()
	b.has("varve.prod", l.lines(0, 11, 12))

	t.Log("the messages expire while the agent is down")
	restart(func() {
		b.create(func(c *js.StreamConfig) { c.MaxAge = 100 * time.Millisecond })
		testwait.True(t, "the stream is empty", func() bool { return b.stream().CachedInfo().State.Msgs == 0 })
		b.create()
	})
	b.has("varve.prod", l.lines(0, 13, 14))

	t.Log("only the last message is deleted")
	restart(func() { must(t, b.stream().DeleteMsg(t.Context(), 14)) })
	b.has("varve.prod", l.lines(0, 13, 13), l.lines(0, 15, 16))

	t.Log("another leader has sent more, and that is purged")
	restart(func() {
		l.add(2)
		other := start(t, l, url, true)
		other.catchesUp()
		other.stop()
		purge()
	})
	b.has("varve.prod", noticeLine(0, "restart", 17), l.lines(0, 17, 20))

	t.Log("another leader has sent more, and only that is deleted")
	restart(func() {
		l.add(1)
		other := start(t, l, url, true)
		other.catchesUp()
		other.stop()
		must(t, b.stream().DeleteMsg(t.Context(), b.stream().CachedInfo().State.LastSeq))
	})
	b.has("varve.prod", noticeLine(0, "restart", 17), l.lines(0, 17, 20), noticeLine(0, "restart", 21), l.lines(0, 21, 23))

	t.Log("a new stream gets the whole log")
	restart(func() {
		must(t, b.js.DeleteStream(t.Context(), "AUDIT"))
		b.create()
	})
	b.has("varve.prod", l.all())
}

func TestLargeEventsKeepTheirPlace(t *testing.T) {
	for name, limit := range map[string]int32{"max_payload": -1, "max_msg_size": 4000} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, url := single(t, func(c *js.StreamConfig) { c.MaxMsgSize = limit })
			size := int(limit)
			if limit < 0 {
				size = int(b.conn.MaxPayload())
			}
			l := newLog(t, "prod", 1)
			for bytes := size - 1500; bytes <= size; bytes += 20 {
				l.append(note(`"` + strings.Repeat("x", bytes) + `"`))
			}
			l.add(1)
			n := start(t, l, url, true)
			n.catchesUp()
			n.says(false, "revision 77 was too large")
			b.has("varve.prod", l.all())
			got := b.messages("varve.prod.*")
			if fits, large := got[1].Headers(), got[76].Headers(); fits.Get(headerOmitted) != "" || large.Get(headerOmitted) == "" {
				t.Errorf("an event that fits has the headers %v, and one that does not %v", fits, large)
			}
		})
	}
}

func TestTheCheckNamesWhatIsWrongWithTheStream(t *testing.T) {
	for want, change := range map[string]func(*js.StreamConfig){
		"no stream has the subjects varve.prod.*": func(c *js.StreamConfig) { c.Subjects = []string{"other"} },
		"only some of the subjects":               func(c *js.StreamConfig) { c.Subjects = []string{"varve.*.note"} },
		`retention "workqueue"`:                   func(c *js.StreamConfig) { c.Retention = js.WorkQueuePolicy },
		"no_ack":                                  func(c *js.StreamConfig) { c.NoAck = true },
		"subject_transform": func(c *js.StreamConfig) {
			c.SubjectTransform = &js.SubjectTransformConfig{Source: "varve.>", Destination: "x.>"}
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			b, url := single(t, change)
			l := newLog(t, "prod", 3)
			n := start(t, l, url, true)
			n.says(true, want)
			must(t, b.js.DeleteStream(t.Context(), "AUDIT"))
			b.create()
			n.catchesUp()
			b.has("varve.prod", l.all())
		})
	}
}

func TestAFullStreamShowsItsLag(t *testing.T) {
	t.Parallel()
	b, url := single(t, func(c *js.StreamConfig) { c.MaxMsgs, c.Discard = 10, js.DiscardNew })
	l := newLog(t, "prod", 0)
	for range 20 {
		e := note("1")
		e.TimeUnixNs = time.Now().Add(-time.Hour).UnixNano()
		l.append(e)
	}
	leader, follower := start(t, l, url, true), start(t, l, url, false)
	leader.says(true, "up to revision 10 of 20, 1h")
	leader.says(true, "maximum messages exceeded; raise")
	follower.says(true, "on the leader")
	b.create()
	leader.says(false, "up to revision 20")
	follower.says(false, "up to revision 20")
	b.has("varve.prod", l.all())
}

func TestNamesChangeNoSubjectOrHeader(t *testing.T) {
	t.Parallel()
	b, url := single(t)
	l := newLog(t, "prod", 0)
	e := note(`"\r\nNats-Rollup: all"`)
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "eve > *"}
	e.GetNote().Stream = "a.b/c"
	l.append(e)
	for cluster, subject := range map[string]string{"a.b": "varve.a%2Eb", "a%2Eb": "varve.a%252Eb", "* >\r\n": "varve.%2A%20%3E%0D%0A"} {
		start(t, l, url, true, func(c *Config) { c.Cluster = cluster }).catchesUp()
		b.has(subject, l.all())
		if header := fmt.Sprint(b.messages(subject + ".*")[0].Headers()); strings.Contains(header, "eve") || strings.Contains(header, "Rollup") {
			t.Errorf("a header has text of the event: %s", header)
		}
	}
	for _, kind := range log.Kinds() {
		if name := kind.String(); CheckSubject(name) != nil || strings.Contains(name, ".") || name == noticeKind {
			t.Errorf("the kind %q cannot end a subject", name)
		}
	}
}

func TestAServerThatHangsDoesNotDelayTheStop(t *testing.T) {
	t.Parallel()
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var accepted sync.WaitGroup
	var conn net.Conn
	accepted.Go(func() { conn, _ = listener.Accept(); cancel() })
	_, err = New(Config{URLs: "nats://" + listener.Addr().String()}).connect(ctx)
	accepted.Wait()
	defer conn.Close()
	if timeout, ok := err.(net.Error); err == nil || (ok && timeout.Timeout()) {
		t.Errorf("the end of the context did not end the handshake: %v", err)
	}
}
