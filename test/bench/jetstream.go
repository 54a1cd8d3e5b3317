package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"time"

	"connectrpc.com/connect"
	natsserver "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/netns"
)

// Metrics and rows of the section jetstream.
const (
	feedRate     = "stored, events/s"
	feedLag      = "lag after the last append, ms"
	plainPublish = "plain publishes"
	feedAppends  = "the appends themselves"
	feedBacklog  = "backlog"
	feedSteady   = "10,000 appends a second"
)

const (
	// natsServers is the number of servers, and of the stream's replicas. They run in the agent's namespace.
	natsServers = 3
	natsURL     = "nats://127.0.0.1:4222"
	// feedGroup events are appended every feedPace, which makes 10,000 a second.
	feedGroup = 100
	feedPace  = 10 * time.Millisecond
	// plainWindow is how many plain publishes may wait for their acknowledgement: the size of the feed's batches.
	plainWindow = 1000
)

// natsServerCommand runs a JetStream cluster in the folder args[0].
func natsServerCommand(ctx context.Context, args []string, stdout, _ io.Writer) error {
	if len(args) != 1 {
		return errors.New("give the folder for the streams")
	}
	for i := range natsServers {
		s, err := natsserver.NewServer(&natsserver.Options{
			ServerName: fmt.Sprint("s", i), Host: "127.0.0.1", Port: 4222 + i, NoLog: true, NoSigs: true,
			JetStream: true, StoreDir: subdir(args[0], fmt.Sprint("s", i)),
			Cluster: natsserver.ClusterOpts{Name: "bench", Host: "127.0.0.1", Port: 6222 + i},
			Routes:  natsserver.RoutesFromStr("nats://127.0.0.1:6222,nats://127.0.0.1:6223"),
		})
		if err != nil {
			return err
		}
		if s.Start(); !s.ReadyForConnections(startLimit) {
			return errors.New("nats-server does not start")
		}
	}
	fmt.Fprintln(stdout, readyLine)
	<-ctx.Done()
	return nil
}

// namespaceDialer connects within a network namespace.
type namespaceDialer struct{ *netns.NS }

// Dial implements [nats.CustomDialer].
func (d namespaceDialer) Dial(network, address string) (c net.Conn, err error) {
	err = d.Do(func() (err error) {
		c, err = net.Dial(network, address)
		return err
	})
	return c, err
}

// feedBench is an agent that feeds a JetStream cluster.
type feedBench struct {
	agent    *testcluster.Machine
	js       jetstream.JetStream
	appended int
}

// runJetStream measures the feed beside plain publishes of the same messages, which check no order.
func runJetStream(ctx context.Context, p *plan, out sink) (err error) {
	dir := filepath.Join(p.dir, "jetstream")
	c, err := testcluster.New(p.varve, dir, "bench")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close(), os.RemoveAll(dir)) }()
	m, err := c.Add("m1")
	if err != nil {
		return err
	}
	servers, err := startSelfUnder(ctx, []string{"nsenter", "--net=" + m.NS.Path()}, "nats-server", subdir(dir, "nats"))
	if err != nil {
		return err
	}
	defer servers.kill()
	conn, err := nats.Connect(natsURL, nats.SetCustomDialer(namespaceDialer{m.NS}))
	if err != nil {
		return err
	}
	defer conn.Close()
	b := &feedBench{agent: m}
	b.js, err = jetstream.New(conn, jetstream.WithPublishAsyncMaxPending(plainWindow))
	if err != nil {
		return err
	}
	for round, out := range p.eachRound(out) {
		if err := b.round(ctx, p, out, round); err != nil {
			return err
		}
	}
	return nil
}

// round sends the whole log to a new stream, publishes as many messages itself, and then appends at a steady rate.
func (b *feedBench) round(ctx context.Context, p *plan, out sink, round int) error {
	ctx, cancel := context.WithTimeout(ctx, 5*startLimit)
	defer cancel()
	if round == 0 {
		if err := b.start(ctx); err != nil {
			return err
		}
		if _, err := b.append(ctx, p.size(50_000, 1000), 0); err != nil {
			return err
		}
		b.agent.Agent.Stop()
	}
	fed, err := b.newStream(ctx, "varve")
	if err != nil {
		return err
	}
	plain, err := b.newStream(ctx, "plain")
	if err != nil {
		return err
	}
	if err := b.start(ctx, "--jetstream", natsURL); err != nil {
		return err
	}
	head, err := b.append(ctx, feedGroup, 0)
	if err != nil {
		return err
	}
	backlog, err := awaitMessages(ctx, fed, head)
	if err != nil {
		return err
	}
	out.add(feedRate, feedBacklog, "varve", float64(backlog.Msgs)/backlog.LastTime.Sub(backlog.FirstTime).Seconds())

	sample, err := fed.GetMsg(ctx, head) // a new stream numbers its messages like the log
	if err != nil {
		return err
	}
	rate, err := b.publish(ctx, plain, sample, head)
	if err != nil {
		return err
	}
	out.add(feedRate, feedBacklog, plainPublish, rate)

	began, count := time.Now(), p.size(50_000, 1000)
	head, err = b.append(ctx, count, feedPace)
	if err != nil {
		return err
	}
	ended := time.Now()
	steady, err := awaitMessages(ctx, fed, head)
	if err != nil {
		return err
	}
	out.add(feedRate, feedSteady, "varve", float64(count)/steady.LastTime.Sub(began).Seconds())
	out.add(feedRate, feedSteady, feedAppends, float64(count)/ended.Sub(began).Seconds())
	out.add(feedLag, feedSteady, "varve", max(0, steady.LastTime.Sub(ended).Seconds()*1e3))
	b.agent.Agent.Stop()
	return errors.Join(b.js.DeleteStream(ctx, "varve"), b.js.DeleteStream(ctx, "plain"))
}

func (b *feedBench) start(ctx context.Context, flags ...string) error {
	if err := b.agent.Start(append(flags, "--log-level", "warn", "--dns-proxy", "off")...); err != nil {
		return err
	}
	_, err := b.agent.Ready(ctx)
	return err
}

// newStream creates a stream, as soon as JetStream has a leader.
func (b *feedBench) newStream(ctx context.Context, name string) (s jetstream.Stream, err error) {
	err = testwait.Poll(ctx, func(ctx context.Context) (err error) {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		s, err = b.js.CreateStream(ctx, jetstream.StreamConfig{
			Name:               name,
			Subjects:           []string{name + ".>"},
			Replicas:           natsServers,
			AllowAtomicPublish: true,
		})
		return err
	})
	return s, err
}

// append appends events in groups, one every pace. It returns the last revision.
func (b *feedBench) append(ctx context.Context, count int, pace time.Duration) (head uint64, err error) {
	began := time.Now()
	for group := range count / feedGroup {
		if err := sleep(ctx, time.Until(began.Add(time.Duration(group)*pace))); err != nil {
			return 0, err
		}
		request := new(varvev1.AppendRequest)
		for range feedGroup {
			b.appended++
			request.Events = append(request.Events, payload(0, b.appended))
		}
		response, err := b.agent.Client.Log.Append(ctx, connect.NewRequest(request))
		if err != nil {
			return 0, err
		}
		if err := applied(response.Msg.Results[:1]); err != nil {
			return 0, err
		}
		head = response.Msg.Head
	}
	return head, nil
}

// publish stores copies of a message, and returns their number per second.
func (b *feedBench) publish(ctx context.Context, s jetstream.Stream, sample *jetstream.RawStreamMsg, count uint64) (float64, error) {
	header := nats.Header{}
	for _, name := range []string{"Varve-Revision", "Varve-Chain", "Varve-Epoch"} {
		header[name] = sample.Header[name]
	}
	for range count {
		m := &nats.Msg{Subject: "plain.event", Header: header, Data: sample.Data}
		if _, err := b.js.PublishMsgAsync(m, jetstream.WithStallWait(startLimit)); err != nil {
			return 0, err
		}
	}
	state, err := awaitMessages(ctx, s, count)
	return float64(state.Msgs) / state.LastTime.Sub(state.FirstTime).Seconds(), err
}

// awaitMessages waits until a stream has a number of messages.
func awaitMessages(ctx context.Context, s jetstream.Stream, count uint64) (state jetstream.StreamState, err error) {
	err = testwait.Poll(ctx, func(ctx context.Context) error {
		info, err := s.Info(ctx)
		if err != nil {
			return err
		}
		state = info.State
		if state.Msgs < count {
			return fmt.Errorf("stream %s has %d of %d messages", info.Config.Name, state.Msgs, count)
		}
		return nil
	})
	return state, err
}
