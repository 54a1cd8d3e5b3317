package nodes

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/raftlog"
)

// site is a cluster whose machines are ports at 127.0.0.2. No interface has that address, and calls come from another.
type site struct {
	*testing.T
	authority *trust.Authority
	log       *raftlog.Log
}

type twinMachine struct {
	*TwinGuard
	port    *port.Port
	address string
	stop    func() error
}

func newSite(t *testing.T) *site {
	l, _ := testlog.Open(t)
	return &site{t, must(trust.NewAuthority()), l}
}

// boot starts a machine that greets each Raft connection. The first one with a name is recorded in the log.
func (s *site) boot(name, id string) twinMachine {
	c := TwinConfig{
		Identity: cluster.Identity{Cluster: testlog.Cluster, Node: name, ServerID: id},
		StateDir: s.TempDir(),
		View:     func() (fsm.View, bool) { return s.log.View(), true },
	}
	key := must(trust.NewKey())
	certificate := must(s.authority.Issue(key.Public(), id, []string{"localhost"}, time.Hour))
	path := filepath.Join(c.StateDir, member.CredentialsFile)
	must(0, trust.Save(path, must(key.Bundle(certificate, s.authority.Certificate()))))
	c.Credentials = must(trust.Open(path))
	g := NewGuard(c)
	config := port.Config{Address: "127.0.0.2:0", Credentials: c.Credentials, Guard: g, Logger: slog.New(slog.DiscardHandler)}
	p := must(port.Listen(s.Context(), config))
	m := twinMachine{TwinGuard: g, port: p, address: p.Addr().String(), stop: sync.OnceValue(p.Close)}
	s.Cleanup(func() { m.stop() })
	go func() {
		for {
			c, err := p.Listener(port.Raft).Accept()
			if err != nil {
				return
			}
			io.WriteString(c, "!")
		}
	}()
	if _, known := s.log.View().Node(name); !known {
		facts := cluster.NewFacts(cluster.FactsConfig{Log: s.log, View: s.log.View, Cluster: testlog.Cluster, Node: name, Server: id})
		joined := &eventpb.NodeJoined{Name: name, ServerId: id, PeerAddress: m.address}
		must(facts.Append(s.Context(), testlog.Actor, &eventpb.Event{Payload: &eventpb.Event_NodeJoined{NodeJoined: joined}}))
	}
	return m
}

func (s *site) connect(from twinMachine, address, id string) error {
	c, err := from.port.Dial(s.Context(), address, port.Raft, id)
	if err != nil {
		return err
	}
	defer c.Close()
	_, err = c.Read(make([]byte, 1))
	return err
}

func (s *site) wantProblem(m twinMachine, at time.Time, want string) {
	s.Helper()
	if err := m.problem(at); (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		s.Errorf("problem of %s: %v; want %q", m.Node, err, want)
	}
}

func TestPortRefusesACloneWhileTheOriginalRuns(t *testing.T) {
	s := newSite(t)
	leader := s.boot("leader", "1")
	original := s.boot("a", "2")
	clone := s.boot("a", "2")
	if s.connect(clone, leader.address, "1") == nil {
		t.Error("the clone is admitted")
	}
	if err := s.connect(original, leader.address, "1"); err != nil {
		t.Errorf("the original, from its second address: %v", err)
	}
	original.stop()
	if s.connect(clone, leader.address, "1") == nil {
		t.Error("the clone is admitted while the original may only restart")
	}
	if err := s.connect(clone, s.boot("voter", "3").address, "3"); err != nil {
		t.Errorf("the node has moved: %v", err)
	}
}

func TestFindWaitsUntilTheOriginalIsGone(t *testing.T) {
	s := newSite(t)
	original := s.boot("a", "2")
	clone := s.boot("a", "2")
	want := func(m twinMachine, address string) {
		t.Helper()
		got := FindTwin(t.Context(), m.StateDir, m.Identity, s.log.View())
		if got != address {
			t.Errorf("found %q; want %q", got, address)
		}
	}
	want(original, "")
	s.wantProblem(original, time.Now(), "")
	want(clone, original.address)
	s.wantProblem(original, time.Now(), "the machine at 127.0.0.1 is a duplicate of node a")
	s.wantProblem(original, time.Now().Add(2*forgetAfter), "")
	original.stop()
	want(clone, original.address)
	clone.memory.seen = time.Now().Add(-onlyVoterGoneAfter)
	want(clone, "")
	want(s.boot("a", "2"), "")
}

func TestRunningCloneGivesWay(t *testing.T) {
	s := newSite(t)
	s.boot("leader", "1")
	original := s.boot("a", "2")
	clone := s.boot("a", "2")
	if got := clone.findRightful(t.Context(), nil); got != original.address {
		t.Errorf("the clone gives way to %q", got)
	}
	s.wantProblem(original, time.Now(), "the machine at 127.0.0.1")
	if got := original.findRightful(t.Context(), nil); got != "" {
		t.Errorf("the original gives way to %q", got)
	}
}

func TestCallsByName(t *testing.T) {
	old := newSite(t)
	old.boot("a", "1").stop()
	caller := old.boot("b", "2")
	for why, m := range map[string]twinMachine{
		"another name":            newSite(t).boot("c", "3"),
		"replaced in its cluster": old.boot("a", "3"),
		"restored without keys":   newSite(t).boot("a", "1"),
	} {
		old.connect(caller, m.address, "1")
		if from := m.strangers.list(time.Now(), 1, 0); from != "" {
			t.Errorf("%s: counts the call from %s", why, from)
		}
	}
	old.wantProblem(caller, time.Now(), "")

	reinstalled := newSite(t).boot("a", "3")
	for range strangerCalls {
		if err := old.connect(caller, reinstalled.address, "1"); !errors.Is(err, trust.ErrOtherAuthority) {
			t.Fatal(err)
		}
	}
	old.wantProblem(caller, time.Now(), "node a at "+reinstalled.address+" has created another cluster")
	later := time.Now().Add(strangerSpan)
	old.wantProblem(reinstalled, later, "") // a burst is not enough
	reinstalled.strangers.add("127.0.0.1", later)
	old.wantProblem(reinstalled, later, "keep calling this node by its name a, from 127.0.0.1,")
	old.wantProblem(reinstalled, later.Add(2*forgetAfter), "")
	old.wantProblem(caller, later.Add(2*forgetAfter), "")
}

// The guard chooses only what a client has offered, and never stores a client's text.
func FuzzChoose(f *testing.F) {
	f.Add(calleePrefix + digest("a") + "/\x1b[2J/x")
	f.Add(protocol)
	dir := f.TempDir()
	must(0, member.NewCluster(dir, "1", "localhost"))
	credentials := must(trust.Open(filepath.Join(dir, member.CredentialsFile)))
	g := NewGuard(TwinConfig{Identity: cluster.Identity{Node: "a", ServerID: "1"}, StateDir: dir, Credentials: credentials})
	pipe, _ := net.Pipe()
	f.Fuzz(func(t *testing.T, name string) {
		if got := g.Choose(&tls.ClientHelloInfo{Conn: pipe, SupportedProtos: []string{name}}); got != "" && got != name {
			t.Errorf("chose %q", got)
		}
		if got := g.strangers.list(time.Now(), 1, 0); got != "" && got != twinHostOf("").String() {
			t.Errorf("stored %q", got)
		}
	})
}
