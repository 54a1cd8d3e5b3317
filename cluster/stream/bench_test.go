package stream

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// followersEnv is the environment variable for a process of followers, with the address to connect to and the
// number of followers.
const followersEnv = "VARVE_BENCH_FOLLOWERS"

// BenchmarkManyFollowers appends 325 events a second, as many as a mesh of 250 clusters causes, first without
// followers and then with 1,000. The followers run in another process. One computes the state, the others
// only check the hash chain. Then the voter's port stops and starts again, and all must reconnect. The
// benchmark prints the time of appends, and the voter's costs for the followers.
func BenchmarkManyFollowers(b *testing.B) {
	if address, number, ok := strings.Cut(os.Getenv(followersEnv), " "); ok {
		n, err := strconv.Atoi(number)
		if err != nil {
			b.Fatal(err)
		}
		followMany(b, address, n)
		return
	}
	shareAlone, memoryAlone := 0.0, uint64(0)
	for _, n := range []int{0, 1000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			voter := openVoter(b)
			fill(b, voter, 100)
			s := newStation(b, voter)
			crowd := &crowd{}
			if n > 0 {
				crowd = startCrowd(b, s.listener.Addr().String(), n)
				crowd.reach(b, voter)
			}
			var sum time.Duration
			var took []time.Duration
			used, began := processorTime(), time.Now()
			for b.Loop() {
				time.Sleep(time.Until(began.Add(time.Duration(len(took)) * time.Second / 325)))
				asked := time.Now()
				fill(b, voter, 1)
				took = append(took, time.Since(asked))
				sum += took[len(took)-1]
			}
			length := time.Since(began)
			slices.Sort(took)
			b.ReportMetric(float64(sum.Microseconds())/float64(b.N), "us-mean")
			b.ReportMetric(float64(took[len(took)/2].Microseconds()), "us-p50")
			b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), "us-p99")
			share := float64(processorTime()-used) / float64(length)
			b.ReportMetric(100*share, "%cpu")
			b.ReportMetric(float64(b.N)/length.Seconds(), "events/s")
			var m runtime.MemStats
			runtime.ReadMemStats(&m)
			b.ReportMetric(float64(m.Sys>>20), "MiB")
			if n == 0 {
				shareAlone, memoryAlone = share, m.Sys
				return
			}
			b.ReportMetric(1e6*(share-shareAlone)/float64(n), "cpu-us/s/follower")
			b.ReportMetric(float64((m.Sys-memoryAlone)>>10)/float64(n), "KiB/follower")
			bytes := crowd.reach(b, voter)
			b.ReportMetric(float64(bytes)/float64(n)/length.Seconds(), "bytes/s/follower")
			address := s.listener.Addr().String()
			s.close()
			s.openAt(address)
			fill(b, voter, 1)
			back := time.Now()
			crowd.reach(b, voter)
			b.ReportMetric(time.Since(back).Seconds(), "s-until-all-are-back")
		})
	}
}

// crowd is a process of followers.
type crowd struct {
	ask   io.Writer
	lines *bufio.Scanner
}

func startCrowd(b *testing.B, address string, n int) *crowd {
	b.Helper()
	// Real followers have their own processors, so these get only the time that the voter does not need.
	c := exec.CommandContext(b.Context(), "chrt", "--idle", "0", os.Args[0], "-test.run=^$", "-test.bench=ManyFollowers$", "-test.benchtime=1x")
	c.Env = append(os.Environ(), fmt.Sprintf("%s=%s %d", followersEnv, address, n))
	c.Stderr = os.Stderr
	in, err := c.StdinPipe()
	if err != nil {
		b.Fatal(err)
	}
	out, err := c.StdoutPipe()
	if err != nil {
		b.Fatal(err)
	}
	if err := c.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() {
		_ = c.Process.Kill()
		_ = c.Wait()
	})
	return &crowd{in, bufio.NewScanner(out)}
}

// reach waits until all followers have all events of the voter, and returns how many bytes they have
// received.
func (c *crowd) reach(b *testing.B, voter *raftlog.Log) (bytes int64) {
	b.Helper()
	head, _ := voter.Head()
	fmt.Fprintln(c.ask, head)
	for c.lines.Scan() {
		if _, err := fmt.Sscanf(c.lines.Text(), "reached %d", &bytes); err == nil {
			return bytes
		}
	}
	b.Fatal("the followers have ended")
	return 0
}

func processorTime() time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		panic(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// followMany runs the followers until its process is killed. It reads revisions from standard input, and
// reports for each when all followers have it.
func followMany(b *testing.B, address string, n int) {
	dial := func(ctx context.Context) (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", address) }
	all := make([]*prover, n-1)
	for i := range all {
		all[i] = &prover{source: NewSource(Config{Dial: dial, Logger: slog.New(slog.DiscardHandler)})}
		go all[i].run(b)
	}
	folds, err := raftlog.Follow(b.Context(), config(b.TempDir(), "w1"), NewSource(Config{Dial: dial, Logger: slog.New(slog.DiscardHandler)}))
	if err != nil {
		b.Fatal(err)
	}
	for asked := bufio.NewScanner(os.Stdin); asked.Scan(); {
		head, err := strconv.ParseUint(asked.Text(), 10, 64)
		if err != nil {
			b.Fatal(err)
		}
		if err := folds.Wait(b.Context(), log.Revision(head)); err != nil {
			b.Fatal(err)
		}
		bytes := uint64(0)
		for _, p := range all {
			for p.last.Load() < head {
				time.Sleep(10 * time.Millisecond)
			}
			bytes += p.received()
		}
		fmt.Println("\nreached", bytes)
	}
}

// prover checks that the received records form one hash chain.
type prover struct {
	source *Source
	chain  log.Hash
	last   atomic.Uint64
	before uint64 // bytes at the last call of received
}

func (p *prover) run(b *testing.B) {
	err := p.source.Follow(b.Context(), func(records []log.Record) error {
		last := log.Revision(p.last.Load())
		if first := records[0].Revision; last > 0 && first > last+1 {
			if err := p.source.Read(b.Context(), last+1, first-1, p.take); err != nil {
				return err
			}
		}
		for _, r := range records {
			if err := p.take(r); err != nil {
				return err
			}
		}
		return nil
	})
	if b.Context().Err() == nil {
		fmt.Fprintln(os.Stderr, "a follower has ended:", err)
		os.Exit(1)
	}
}

func (p *prover) take(r log.Record) error {
	last := log.Revision(p.last.Load())
	if last > 0 && r.Revision <= last {
		return nil
	}
	if last > 0 && log.Next(p.chain, log.Leaf(r.Event)) != r.Chain {
		return fmt.Errorf("revision %d does not continue the chain", r.Revision)
	}
	p.chain = r.Chain
	p.last.Store(uint64(r.Revision))
	return nil
}

// received returns how many bytes have arrived since the last call.
func (p *prover) received() uint64 {
	p.source.connecting.Lock()
	defer p.source.connecting.Unlock()
	now := p.source.conn.Stats().InBytes
	since := now - min(p.before, now)
	p.before = now
	return since
}

// BenchmarkNewcomers measures how long it takes until 1,000 new nodes, which all come at once, have a state
// of 50,000 rows, and how much memory the voter needs.
func BenchmarkNewcomers(b *testing.B) {
	voter := openVoter(b)
	for i := 0; i < 50_000; i += 1000 {
		var events []*eventpb.Event
		for n := i; n < i+1000; n++ {
			events = append(events, namespaceSet(fmt.Sprint("ns", n), newName()))
		}
		if _, err := voter.AppendEach(b.Context(), events...); err != nil {
			b.Fatal(err)
		}
	}
	s := newStation(b, voter)
	for b.Loop() {
		var newcomers sync.WaitGroup
		var bytes atomic.Int64
		for range 1000 {
			newcomers.Go(func() {
				source := NewSource(Config{Dial: s.dial})
				defer source.Close()
				r, err := source.Snapshot(b.Context())
				if err != nil {
					b.Error(err)
					return
				}
				defer r.Close()
				bytes.Add(int64(len(r.(encoded.Reader).State.Compressed)))
			})
		}
		newcomers.Wait()
		b.SetBytes(bytes.Load())
	}
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	b.ReportMetric(float64(m.Sys>>20), "MiB")
}

// BenchmarkNewcomerUnderLoad measures how long a new node needs until it has a log of b.N events, with its whole
// history, while the voter appends as many more as it can.
func BenchmarkNewcomerUnderLoad(b *testing.B) {
	voter := openVoter(b)
	group := func(n int) {
		events := make([]*eventpb.Event, n)
		for i := range events {
			events[i] = namespaceSet(fmt.Sprint("ns", i), newName())
		}
		if _, err := voter.AppendEach(b.Context(), events...); err != nil {
			b.Error(err)
		}
	}
	for done := 0; done < b.N; done += 1000 {
		group(1000)
	}
	s := newStation(b, voter)
	before, _ := voter.Head()
	stop := make(chan struct{})
	var load sync.WaitGroup
	load.Go(func() {
		for {
			select {
			case <-stop:
				return
			default:
				group(100)
			}
		}
	})
	b.ResetTimer()
	w := newWorker(b, "new", s.dial)
	follows := func() time.Duration { // returns how long it takes until the node has what the voter has now
		head, _ := voter.Head()
		asked := time.Now()
		if err := w.Wait(b.Context(), head); err != nil {
			b.Fatal(err)
		}
		return time.Since(asked)
	}
	follows()
	b.ReportMetric(b.Elapsed().Seconds(), "s-until-state")
	if err := w.Backfill(b.Context(), w.source); err != nil {
		b.Fatal(err)
	}
	b.ReportMetric(b.Elapsed().Seconds(), "s-until-history")
	b.ReportMetric(float64(follows().Microseconds())/1000, "ms-behind")
	after, _ := voter.Head()
	b.ReportMetric(float64(after-before)/b.Elapsed().Seconds(), "events/s-meanwhile")
	b.ReportMetric(0, "ns/op")
	close(stop)
	load.Wait()
	w.same(b, voter)
	if first := w.First(); first != 1 {
		b.Errorf("the history of the new node begins with revision %d", first)
	}
}
