//go:build apiserver

package linux

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
)

var (
	only     = flag.Int("conversation", -1, "play only the conversation with this number")
	rounds   = flag.Int("rounds", 4, "how many times TestManyConversations plays 500 conversations")
	patience = flag.Duration("patience", 30*time.Second, "how long a step may take with varve if it works with Linux")
)

// brief is how long a step may take with Linux. If that is too short, the step is only not compared.
const brief = 2 * time.Second

var varveBinary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &varveBinary)) }

// The tests are not parallel, because they move their process between cgroups.

func TestConversations(t *testing.T) {
	compare(t, testseed.Get(t), 240, 13*time.Second, mode{}, mode{native: true, bpfMasquerade: true}, mode{filters: true})
}

// A round needs some 12,000 sockets.
func TestManyConversations(t *testing.T) {
	modes := []mode{{}, {native: true}, {bpfMasquerade: true}, {native: true, bpfMasquerade: true}}
	modes = append(modes, mode{native: true, bpfMasquerade: true, filters: true})
	seeds := rand.NewPCG(testseed.Get(t), 0)
	for round := range *rounds {
		seed := seeds.Uint64()
		t.Run(strconv.Itoa(round), func(t *testing.T) { compare(t, seed, 500, 3*time.Minute, modes...) })
	}
}

// match is one run of all conversations.
type match struct {
	*testing.T
	rows    []string       // of the manual's table
	waiting sync.WaitGroup // the conversations that have not come to the change yet
	changed chan struct{}

	mu       sync.Mutex
	compared int            // steps that work with Linux
	excused  map[string]int // by row
}

// compare plays conversations with pauses up to some length, each in one of the modes.
func compare(t *testing.T, seed uint64, conversations int, longest time.Duration, modes ...mode) {
	m := &match{T: t, rows: readTable(t), changed: make(chan struct{}), excused: map[string]int{}}
	var all []*conversation
	for id := range conversations {
		if *only < 0 || id == *only {
			all = append(all, generate(seed, id, modes, longest))
		}
	}
	linux := newLinux(t, all)
	clusters := []*cluster{linux}
	for _, mode := range modes {
		clusters = append(clusters, newVarve(t, mode, slices.DeleteFunc(slices.Clone(all), func(c *conversation) bool { return c.mode != mode })))
	}
	for _, c := range clusters {
		c.begin()
		c.seat()
	}
	t.Log("the conversations begin")

	var playing sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	defer playing.Wait()
	defer cancel()
	m.waiting.Add(len(all))
	for _, c := range all {
		varve := clusters[1+slices.Index(modes, c.mode)]
		playing.Go(func() { m.play(ctx, linux.players[c.id], varve.players[c.id]) })
	}
	m.waiting.Wait()
	t.Log("the change begins")
	var cutOff []*cluster
	for i, c := range slices.Backward(clusters) {
		logAway := i > 0 && (uint64(i)+seed)%2 == 0
		c.change(logAway)
		if logAway {
			cutOff = append(cutOff, c)
		}
	}
	t.Log("the change is in force")
	close(m.changed)
	defer time.AfterFunc(*patience+10*time.Second, func() { killAgents(cutOff) }).Stop()
	playing.Wait()
	t.Logf("%d steps of %d conversations work with Linux; known differences: %v", m.compared, len(all), m.excused)
	if m.compared < 5*len(all) && *only < 0 {
		t.Error("too few steps work with Linux")
	}
}

// killAgents leaves the kernels to themselves, once all flows have followed the change.
func killAgents(clusters []*cluster) {
	for _, c := range clusters {
		for _, n := range c.nodes {
			n.Agent.Kill()
		}
	}
}

// play takes each step of a conversation on both clusters, until varve is worse.
func (m *match) play(ctx context.Context, linux, varve *player) {
	arrive := sync.OnceFunc(m.waiting.Done)
	defer arrive()
	story := []string{linux.String()}
	stagger := time.Duration(linux.id) * 5 * time.Millisecond // all at once would overflow the queues
	timing.Sleep(ctx, stagger)
	//testwait:other the pauses are steps
	for _, s := range linux.steps {
		story = append(story, "  "+s.String())
		if s.act == awaitsChange {
			arrive()
			select {
			case <-m.changed:
			case <-ctx.Done():
			}
			s.pause = stagger
		}
		if !timing.Sleep(ctx, s.pause) || ctx.Err() != nil {
			return
		}
		if s.act == pauses || s.act == awaitsChange {
			continue
		}
		t := m.try(ctx, s, linux, varve)
		story[len(story)-1] += fmt.Sprintf("\n      Linux: %s\n      varve: %s", t.linux, t.varve)
		difference := t.difference()
		if difference == "" {
			continue
		}
		if !m.excuses(t, difference) {
			m.Errorf("%s:\n%s", difference, strings.Join(story, "\n"))
		}
		return
	}
}

// try takes a step with Linux, and then with varve.
func (m *match) try(ctx context.Context, s step, linux, varve *player) trial {
	t := trial{conversation: linux.conversation, step: s, linux: linux.play(s, brief)}
	hasForgotten := t.linux.hangs() || t.linux.stranger.IsValid()
	if linux.udp && s.act == tells && hasForgotten {
		linux.hasLost = true
	}
	t.afterLoss = linux.hasLost
	t.afterPause = time.Since(varve.used[s.line]) > 55*time.Second
	defer func() { varve.used[s.line] = time.Now() }()
	if t.linux.err == nil {
		m.mu.Lock()
		m.compared++
		m.mu.Unlock()
	}
	if s.act == insists {
		ctx, cancel := context.WithTimeout(ctx, *patience)
		defer cancel()
		_ = testwait.PollEvery(ctx, time.Second, func(context.Context) error { // the caller sees the difference
			t.varve = varve.play(s, brief)
			if t.difference() == fails || t.difference() == otherServer {
				return os.ErrDeadlineExceeded
			}
			return nil
		})
		return t
	}
	// Varve gets its time only if silence would be an error.
	t.varve = seen{err: os.ErrDeadlineExceeded}
	limit := *patience
	if t.difference() == "" || m.rowOf(t, t.difference()) != "" {
		limit = brief
	}
	t.varve = varve.play(s, limit)
	return t
}

// rowOf returns the row of the manual that has a difference, or "".
func (m *match) rowOf(t trial, difference string) string {
	for _, row := range m.rows {
		if known[row](t, difference) {
			return row
		}
	}
	return ""
}

func (m *match) excuses(t trial, difference string) bool {
	row := m.rowOf(t, difference)
	if row != "" {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.excused[row]++
	}
	return row != ""
}
