// Package append tests the API for appends. A client appends events and subscribes to them, while the agent
// and the client are killed at random moments. Each event must be recorded once and in order.
package append

import (
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	events = flag.Uint64("events", 20_000, "how many events the client appends")
	pause  = flag.Duration("pause", 700*time.Millisecond, "the longest time between two kills")
)

const (
	// patience is how long to wait for something that must happen, on a busy machine.
	patience = 3 * time.Minute
	stream   = "test/count"
	// underway is the largest number of events that the client sends before their answers arrive. Together
	// with the events that it has not written down yet, that is less than the 4,096 numbers that a session
	// remembers.
	underway = 2048
	// Environment variables for the client process.
	envSocket, envSession, envEvents, envState = "VARVE_TEST_SOCKET", "VARVE_TEST_SESSION", "VARVE_TEST_EVENTS", "VARVE_TEST_STATE"
)

func TestMain(m *testing.M) {
	if os.Getenv(envSocket) == "" {
		os.Exit(m.Run())
	}
	if err := runClient(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "client:", err)
		os.Exit(1)
	}
}

func TestEachEventOnceAndInOrderThroughKills(t *testing.T) {
	seed := testseed.Get(t)
	rnd := rand.New(rand.NewPCG(seed, 1))
	dir := t.TempDir()
	binary, err := testbin.Build(filepath.Join(dir, "bin"))
	if err != nil {
		t.Fatal(err)
	}
	node, err := testns.New("node")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	t.Cleanup(func() { _ = unix.Unmount(filepath.Join(dir, "bpf"), 0) })
	socket := filepath.Join(dir, "varve.sock")
	output, err := os.Create(filepath.Join(dir, "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer output.Close()
	t.Cleanup(func() {
		if text, err := os.ReadFile(output.Name()); err == nil && t.Failed() {
			t.Logf("agent and client said at last:\n%s", text[max(0, len(text)-4000):])
		}
	})
	agent := func() *process {
		return start(t, node.Do, output, nil, binary, "agent", "--config", os.DevNull, "--dns-proxy", "off", "--state-dir", filepath.Join(dir, "state"),
			"--socket", socket, "--bpf-root", filepath.Join(dir, "bpf"), "--node-name", "node", "--snapshot-threshold", "64")
	}
	c, err := api.New(socket, api.WithoutSession())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	a := agent()
	answers(t, c)
	opened, err := c.Log.Append(t.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{{
		Payload: &eventpb.Event_SessionOpened{SessionOpened: &eventpb.SessionOpened{Client: "counter"}},
	}}}))
	if err != nil {
		t.Fatal(err)
	}
	environment := []string{
		envSocket + "=" + socket, fmt.Sprintf("%s=%d", envSession, opened.Msg.Results[0].Revision),
		fmt.Sprintf("%s=%d", envEvents, *events), envState + "=" + dir,
	}
	client := func() *process {
		return start(t, func(run func() error) error { return run() }, output, environment, os.Args[0])
	}
	killed := map[string]int{}
	counter := client()
	for kills := 0; ; kills++ {
		// The first kill comes early, since a fast machine finishes within a second.
		soonest, whom := *pause, rnd.IntN(5)
		if kills < 2 {
			soonest, whom = 50*time.Millisecond, 4*kills
		}
		select {
		case <-counter.ended:
			if counter.err != nil {
				t.Fatalf("the client ended by itself: %v", counter.err)
			}
			if kills < 2 {
				t.Errorf("killed: %v; the client was done before: raise -events", killed)
			}
			t.Logf("%d events, killed: %v", *events, killed)
			answers(t, c)
			count(t, c)
			return
		case <-a.ended:
			t.Fatalf("the agent ended by itself: %v", a.err)
		case <-time.After(time.Duration(rnd.Int64N(int64(soonest)))):
		}
		switch whom {
		case 0, 1:
			counter.kill(syscall.SIGKILL)
			counter = client()
			killed["client"]++
		case 2:
			a.kill(syscall.SIGTERM)
			a = agent()
			killed["agent, by SIGTERM"]++
		default:
			a.kill(syscall.SIGKILL)
			a = agent()
			answers(t, c)
			killed["agent"]++
		}
	}
}

type process struct {
	*exec.Cmd
	ended chan struct{}
	err   error // why the process ended
}

func start(t *testing.T, in func(func() error) error, output *os.File, environment []string, name string, args ...string) *process {
	t.Helper()
	p := &process{Cmd: exec.Command(name, args...), ended: make(chan struct{})}
	p.Env = append(os.Environ(), environment...)
	p.Stdout, p.Stderr = output, output
	if err := in(p.Start); err != nil {
		t.Fatal(err)
	}
	go func() {
		p.err = p.Wait()
		close(p.ended)
	}()
	t.Cleanup(func() { p.kill(syscall.SIGKILL) })
	return p
}

func (p *process) kill(by os.Signal) {
	_ = p.Process.Signal(by) // it may already have ended
	<-p.ended
}

// answers waits until the agent answers.
func answers(t *testing.T, c *api.Client) {
	t.Helper()
	deadline := time.Now().Add(patience)
	for {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		_, err := c.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
		cancel()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the agent does not answer: %v", err)
		}
		<-time.After(10 * time.Millisecond)
	}
}

// count reads the whole stream again, independently of the client.
func count(t *testing.T, c *api.Client) {
	t.Helper()
	records, err := c.Log.Read(t.Context(), connect.NewRequest(&varvev1.ReadRequest{Filter: &varvev1.Filter{StreamPrefixes: []string{"note/" + stream}}}))
	if err != nil {
		t.Fatal(err)
	}
	defer records.Close()
	n := uint64(0)
	for records.Receive() {
		if n++; records.Msg().Event.GetNote().GetJson() != strconv.FormatUint(n, 10) {
			t.Fatalf("revision %d holds number %s, want %d", records.Msg().Revision, records.Msg().Event.GetNote().GetJson(), n)
		}
	}
	if err := records.Err(); err != nil || n != *events {
		t.Errorf("%d events are in the log, want %d: %v", n, *events, err)
	}
}

// runClient appends numbers up to the last one, and reads them from the log. It continues where the previous
// process was killed.
func runClient(ctx context.Context) error {
	session, err1 := strconv.ParseUint(os.Getenv(envSession), 10, 64)
	last, err2 := strconv.ParseUint(os.Getenv(envEvents), 10, 64)
	c, err3 := api.New(os.Getenv(envSocket))
	acked, err4 := openState(filepath.Join(os.Getenv(envState), "acked"))
	seen, err5 := openState(filepath.Join(os.Getenv(envState), "seen"))
	if err := errors.Join(err1, err2, err3, err4, err5); err != nil {
		return err
	}
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return appendAll(ctx, c, session, last, acked) })
	work.Go(func() error { return follow(ctx, c, last, seen) })
	return work.Wait()
}

// state is a file with two numbers. It survives when the process is killed.
type state struct {
	file   *os.File
	values [2]uint64
}

func openState(path string) (*state, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	s := &state{file: f}
	b := make([]byte, 16)
	if n, _ := f.ReadAt(b, 0); n == len(b) {
		s.values = [2]uint64{binary.LittleEndian.Uint64(b), binary.LittleEndian.Uint64(b[8:])}
	}
	return s, nil
}

func (s *state) set(a, b uint64) error {
	s.values = [2]uint64{a, b}
	_, err := s.file.WriteAt(binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, a), b), 0)
	return err
}

func appendAll(ctx context.Context, c *api.Client, session, last uint64, acked *state) error {
	for acked.values[0] < last {
		err := appendSome(ctx, c, session, last, acked)
		if err != nil && !errors.As(err, new(*api.DialError)) {
			return err
		}
		select { // the agent was not running when this process started
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
	}
	return nil
}

func appendSome(ctx context.Context, c *api.Client, session, last uint64, acked *state) error {
	work, ctx := errgroup.WithContext(ctx)
	a := c.NewAppender(ctx)
	pending := make(chan *api.PendingAppend, underway)
	first := acked.values[0] + 1
	work.Go(func() error {
		defer close(pending)
		for n := first; n <= last; n++ {
			p, err := a.BeginNumbered(ctx, session, n, &eventpb.Event{
				Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: strconv.FormatUint(n, 10)}},
			})
			if err != nil {
				return err
			}
			select {
			case pending <- p:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
	work.Go(func() error {
		n := first
		for p := range pending {
			answer, err := p.Wait(ctx)
			if err != nil {
				return fmt.Errorf("number %d: %w", n, err)
			}
			r := answer.Results[0]
			if r.Outcome != varvev1.Outcome_OUTCOME_APPLIED && r.Outcome != varvev1.Outcome_OUTCOME_REPEAT {
				return fmt.Errorf("number %d: %v", n, r)
			}
			if n%64 == 0 || n == last {
				if err := acked.set(n, r.Revision); err != nil {
					return err
				}
			}
			n++
		}
		return a.Close(ctx)
	})
	return work.Wait()
}

// follow reads the log. If the agent stops, it subscribes again after the last record that it has read.
func follow(ctx context.Context, c *api.Client, last uint64, seen *state) error {
	for seen.values[1] < last {
		records, err := c.Log.Subscribe(ctx, connect.NewRequest(&varvev1.SubscribeRequest{
			After: seen.values[0], Filter: &varvev1.Filter{StreamPrefixes: []string{"note/" + stream}},
		}))
		for err == nil && seen.values[1] < last && records.Receive() {
			r := records.Msg()
			n := seen.values[1] + 1
			if got := r.Event.GetNote().GetJson(); got != strconv.FormatUint(n, 10) {
				return fmt.Errorf("revision %d after %d holds number %s, want %d", r.Revision, seen.values[0], got, n)
			}
			err = seen.set(r.Revision, n)
		}
		if err == nil {
			err = records.Err()
			_ = records.Close()
		}
		if err != nil && connect.IsWireError(err) && connect.CodeOf(err) != connect.CodeUnavailable {
			return err
		}
		if !timing.Sleep(ctx, 10*time.Millisecond) {
			return ctx.Err()
		}
	}
	return nil
}
