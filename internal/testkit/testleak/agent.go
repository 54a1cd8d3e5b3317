package testleak

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

// NoGC must be in the environment of an agent that is checked. Its garbage collector would close what it forgets.
const NoGC = "GOGC=off"

// agentLasting are the goroutines of an agent that belong to its process, and not to its parts.
var agentLasting = []string{
	"main.main",
	"github.com/varve-net/varve/internal/agent.Run",
	"os/signal.loop",
	"os/signal.NotifyContext.func1",
	"github.com/varve-net/varve/internal/x/child.Keeper.start.func1", // it reaps the DNS proxy or the BGP speaker when that ends
}

// Agent notes what the parts of a running agent hold. The result waits until these parts have started again, and fails
// the test if they leave something behind.
func Agent(t testing.TB, pid int, socket string) (restarted func()) {
	t.Helper()
	return watch(t, Process{Pid: pid, Socket: socket, Lasting: agentLasting})
}

// KubernetesAgent is [Agent] for an agent that follows Kubernetes. Its process keeps its connection to the API server,
// which listens on apiPort.
func KubernetesAgent(t testing.TB, pid int, socket string, apiPort uint16) (restarted func()) {
	t.Helper()
	lasting := append([]string{"net/http/internal/http2.(*ClientConn).readLoop"}, agentLasting...)
	return watch(t, Process{Pid: pid, Socket: socket, Lasting: lasting, LastingPort: apiPort})
}

// AgentTask fails the test if a task of a running agent leaks, such as a link to another cluster. run gives the agent
// the task, and takes it away.
func AgentTask(t testing.TB, pid int, socket string, run func()) {
	t.Helper()
	needNoGC(t, pid)
	await(t, "the agent's task leaves nothing behind", task(t, Process{Pid: pid, Socket: socket, Lasting: agentLasting}, run))
}

// taskRounds is how often a task runs. A leak comes with each round. Other parts also open things meanwhile, but only
// now and then: a pool gets another connection, or the flow record another file.
const taskRounds = 3

// task runs a task several times. The result returns nil when all that one of the rounds has added is gone.
func task(t testing.TB, p Process, run func()) (left func(context.Context) error) {
	t.Helper()
	var added [taskRounds]*Snapshot
	for i := range added {
		before := snapshot(t, p)
		run()
		added[i] = snapshot(t, p).Since(before)
	}
	return func(ctx context.Context) (err error) {
		for _, round := range added {
			if err = round.Left(ctx); err == nil {
				break
			}
		}
		return err
	}
}

func watch(t testing.TB, p Process) (restarted func()) {
	t.Helper()
	needNoGC(t, p.Pid)
	var old *Snapshot
	await(t, "the agent reads the kernel's events", func(ctx context.Context) (err error) {
		// It may be ready before that. One poller is the runtime's.
		old, err = p.Snapshot(ctx)
		if err == nil && old.descriptors[descriptor{name: "anon_inode:[eventpoll]"}] < 2 {
			return errors.New("the ring buffer has no poller")
		}
		return err
	})
	return func() {
		t.Helper()
		await(t, "the agent's old parts leave nothing behind", old.Left)
	}
}

func needNoGC(t testing.TB, pid int) {
	t.Helper()
	environment, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(strings.Split(string(environment), "\x00"), NoGC) {
		t.Fatalf("process %d would close forgotten descriptors; start it with testleak.NoGC in its environment", pid)
	}
}

// await is [testwait.Until] with fewer tries. Each costs the agent a megabyte, which it never frees.
func await(t testing.TB, what string, try func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Patience)
	defer cancel()
	if err := testwait.PollEvery(ctx, 250*time.Millisecond, try); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

func snapshot(t testing.TB, p Process) (s *Snapshot) {
	t.Helper()
	testwait.Until(t, "a snapshot of the agent", func(ctx context.Context) (err error) {
		s, err = p.Snapshot(ctx)
		return err
	})
	return s
}
