package past

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/retention"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// TestMain runs the writer instead of the tests if an environment variable is set.
func TestMain(m *testing.M) {
	if dir := os.Getenv(writerEnv); dir != "" {
		if err := write(context.Background(), dir, os.Stdout); err != nil {
			fmt.Println("error", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

const (
	writerEnv = "VARVE_TEST_PAST_DIR"
	eventsEnv = "VARVE_TEST_PAST_EVENTS"
	seedEnv   = "VARVE_TEST_PAST_SEED"
	bytesEnv  = "VARVE_TEST_PAST_MAX_BYTES"
)

// shape returns the history for a test. A long one is the same as in docs/benchmarks.md. A short one has a
// small cluster, so that each object changes often.
func shape(events int) genhistory.Mix {
	m := genhistory.Whole(events)
	if events < 200_000 {
		m.Nodes, m.Namespaces, m.Endpoints, m.Apps, m.Policies, m.Names = 5, 10, 300, 6, 80, 60
	}
	return m
}

func logConfig(dir string, m genhistory.Mix) raftlog.Config {
	return raftlog.Config{
		Dir: filepath.Join(dir, "log"), Cluster: m.Cluster,
		Raft:              cluster.RaftConfig(cluster.Identity{Cluster: m.Cluster, Node: genhistory.Node(0), ServerID: "server-1"}),
		SnapshotThreshold: 1 << 40, NoTrailingLogs: true, ReserveBytes: 1, SegmentBytes: segmentBytes(m),
	}
}

// segmentBytes is about a fiftieth of the history's size.
func segmentBytes(m genhistory.Mix) int64 { return max(64<<10, int64(m.Events)*300/50) }

func keeperOf(l *raftlog.Log, m genhistory.Mix, maxBytes int64) *retention.Keeper {
	p := past.New(past.Config{Log: l, Cluster: m.Cluster, Checkpoints: l.History()})
	return retention.NewKeeper(retention.KeeperConfig{
		Log: l, Past: p, Events: log.Revision(max(500, min(m.Events/20, 65536))), Bytes: math.MaxInt64,
		MaxBytes: maxBytes, Logger: slog.New(slog.DiscardHandler),
	})
}

// write opens the log, and continues the history until it is complete. At random moments it compacts, writes
// checkpoints, compresses and restarts. It prints what it does, and the acknowledged revisions.
func write(ctx context.Context, dir string, out io.Writer) error {
	events, err := strconv.Atoi(os.Getenv(eventsEnv))
	if err != nil {
		return err
	}
	seed, err := strconv.ParseUint(os.Getenv(seedEnv), 10, 64)
	if err != nil {
		return err
	}
	maxBytes, err := strconv.ParseInt(os.Getenv(bytesEnv), 10, 64)
	if err != nil {
		return err
	}
	m, random := shape(events), rand.New(rand.NewPCG(seed, 1))
	for {
		fmt.Fprintln(out, "doing open")
		l, err := raftlog.Open(ctx, logConfig(dir, m))
		if err != nil {
			return err
		}
		whole, err := goOn(ctx, l, m, maxBytes, random, out)
		if err != nil {
			return err
		}
		fmt.Fprintln(out, "doing close")
		if err := l.Close(ctx); err != nil {
			return err
		}
		if whole {
			fmt.Fprintln(out, "done")
			return nil
		}
	}
}

// goOn appends until the history is complete, or until the next restart.
func goOn(ctx context.Context, l *raftlog.Log, m genhistory.Mix, maxBytes int64, random *rand.Rand, out io.Writer) (whole bool, err error) {
	k := keeperOf(l, m, maxBytes)
	head, _ := l.Head()
	for group, err := range groups(m, int(head), random) {
		if err != nil {
			return false, err
		}
		results, err := l.Append(ctx, group...)
		if err != nil {
			return false, err
		}
		for _, r := range results {
			if r.Outcome != log.OutcomeApplied {
				return false, fmt.Errorf("%+v", r)
			}
		}
		fmt.Fprintln(out, "ack", results[len(results)-1].Revision)
		// In a short history, these actions happen after every few groups.
		switch random.IntN(max(10, min(40, m.Events/1000))) {
		case 0:
			fmt.Fprintln(out, "doing compaction")
			if err := l.Snapshot(ctx); err != nil {
				return false, err
			}
		case 1, 2, 3, 4:
			fmt.Fprintln(out, "doing keep")
			if err := k.RunPending(ctx); err != nil {
				return false, err
			}
		case 5:
			if random.IntN(3) == 0 {
				return false, nil
			}
		}
	}
	return true, k.RunPending(ctx)
}

// groups returns the events from the n-th on, in groups that are appended together.
func groups(m genhistory.Mix, n int, random *rand.Rand) func(yield func([]*eventpb.Event, error) bool) {
	return func(yield func([]*eventpb.Event, error) bool) {
		var group []*eventpb.Event
		most := max(60, m.Events/1000)
		size := 1 + random.IntN(most)
		for e, err := range m.From(n) {
			if err != nil {
				yield(nil, err)
				return
			}
			if group = append(group, e); len(group) == size {
				if !yield(group, nil) {
					return
				}
				group, size = nil, 1+random.IntN(most)
			}
		}
		if len(group) > 0 {
			yield(group, nil)
		}
	}
}

// crashed describes how a writer ended.
type crashed struct {
	acked log.Revision // last acknowledged revision
	doing string       // last action that it printed
	done  bool
}

// job has the settings of a writer.
type job struct {
	dir      string
	events   int
	seed     uint64
	maxBytes int64 // limit for the history's size; 0: no limit
}

// runWriter runs a writer. When it prints a line for which kill returns true, runWriter kills it a moment
// later. The writer prints "ack" after each group, and "doing" before all other actions.
func runWriter(t *testing.T, j job, kill func(says string) bool, while time.Duration) crashed {
	t.Helper()
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), writerEnv+"="+j.dir, eventsEnv+"="+strconv.Itoa(j.events),
		seedEnv+"="+strconv.FormatUint(j.seed, 10), bytesEnv+"="+strconv.FormatInt(j.maxBytes, 10))
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = os.Stderr
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	end := func() { _ = cmd.Process.Kill() }
	defer end()
	var out crashed
	killed := false
	for lines := bufio.NewScanner(stdout); lines.Scan(); {
		word, rest, _ := strings.Cut(lines.Text(), " ")
		switch word {
		case "ack":
			n, err := strconv.ParseUint(rest, 10, 64)
			if err != nil {
				t.Fatal(err)
			}
			out.acked, out.doing = log.Revision(n), "append"
		case "doing":
			out.doing = rest
		case "done":
			out.done = true
		default:
			t.Errorf("the writer says %q", lines.Text())
		}
		if !killed && kill(lines.Text()) {
			killed = true
			defer time.AfterFunc(while, end).Stop()
		}
	}
	_ = cmd.Wait() // the error does not matter, since it was killed or has finished
	return out
}

// afterAcks returns a function that is true after this many acknowledgements.
func afterAcks(n int) func(string) bool {
	return func(says string) bool {
		if strings.HasPrefix(says, "ack") {
			n--
		}
		return n == 0
	}
}

// never kills no writer.
func never(string) bool { return false }
