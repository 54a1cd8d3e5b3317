package epoch

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/varve-net/varve/log"
)

// simCluster is a cluster under an orchestrator. Between any two calls of a node to the registry, anything can happen.
type simCluster struct {
	*rapid.T
	record   Record
	machines map[string]*Machine // those that the orchestrator knows
	nodes    map[string]*simNode // those that exist, also if the orchestrator has deleted them
	voters   map[string][]Voter  // by authority
	begun    map[uint64]string   // the authority of each epoch
	control  bool                // the control plane has nodes: a and b
	deleted  bool                // any machine was deleted or has lost its disk
	calm     bool
	depth    int
	serial   int
	now      time.Time
}

type simNode struct {
	Self
	watcher   *Watcher
	off, busy bool
	received  log.Revision
}

var names = []string{"a", "b", "c", "d", "e"}

// registry is the cluster as one node sees it.
type registry struct {
	*simCluster
	name string
}

var errDown = errors.New("no answer")

// call lets other things happen, and may fail.
func (r registry) call() error {
	if r.calm {
		return nil
	}
	if r.depth < 2 && rapid.IntRange(0, 9).Draw(r.T, "meanwhile") == 9 {
		r.depth++
		r.anything()
		r.depth--
	}
	if rapid.IntRange(0, 40).Draw(r.T, "fails") == 40 {
		return errDown
	}
	return nil
}

func (r registry) Read(context.Context) (Record, error) { err := r.call(); return r.record, err }
func (registry) Owner(context.Context) (Owner, error)   { return Owner{}, nil }
func (registry) Proof() (string, error)                 { return "", nil }

func (r registry) Swap(_ context.Context, next Record) error {
	if err := r.call(); err != nil {
		return err
	}
	if next.Version != r.record.Version {
		return ErrConflict
	}
	r.serial++
	r.record, r.record.Version = next, strconv.Itoa(r.serial)
	return r.call() // the answer may get lost
}

func (r registry) Machine(_ context.Context, name string) (*Machine, error) {
	err := r.call()
	if m := r.machines[name]; m != nil {
		m.ControlPlane = r.control && name < "c"
	}
	return r.machines[name], err
}

func (r registry) Machines(_ context.Context, controlPlane bool) iter.Seq2[*Machine, error] {
	return func(yield func(*Machine, error) bool) {
		if err := r.call(); err != nil {
			yield(nil, err)
			return
		}
		for _, name := range slices.Sorted(maps.Keys(r.machines)) {
			r.machines[name].ControlPlane = r.control && name < "c"
			if (!controlPlane || r.machines[name].ControlPlane) && !yield(r.machines[name], nil) {
				return
			}
		}
	}
}

func (r registry) Resign(context.Context) error { return r.call() }

func (r registry) SetMark(_ context.Context, m Mark) error {
	if err := r.call(); err != nil {
		return err
	}
	if r.machines[r.name] == nil {
		return ErrUnknown
	}
	r.machines[r.name] = &Machine{Name: r.name, Mark: &m}
	return nil
}

func (w *simCluster) newWatcher(name string) *Watcher {
	return &Watcher{Registry: registry{w, name}, Node: name, Key: name, Pin: func(token string) string { return token }}
}

// runs reports whether the node of a voter is on, and still is that server of the authority.
func (w *simCluster) runs(v Voter, authority string) bool {
	n := w.nodes[v.Name]
	isOn := n != nil && !n.off
	return isOn && n.ID == v.ID && n.Authority == authority
}

// reachesLeader reports whether the cluster of a decision has a leader that the node may talk to.
func (w *simCluster) reachesLeader(d Decision) bool {
	leader := w.leader(d.Record.Token)
	return leader != "" && (d.Servers == nil || slices.Contains(d.Servers, w.nodes[leader].ID))
}

// leader returns the leader of an authority, or "" without a quorum.
func (w *simCluster) leader(authority string) string {
	var running []string
	for _, v := range w.voters[authority] {
		if w.runs(v, authority) {
			running = append(running, v.Name)
		}
	}
	if len(running) <= len(w.voters[authority])/2 {
		return ""
	}
	return running[0]
}

func (w *simCluster) step(name string) {
	n := w.nodes[name]
	if n == nil || n.off || n.busy {
		return
	}
	n.busy = true
	defer func() { n.busy = false }()
	leader := w.leader(n.Authority)
	n.HasLeader, n.Token = leader != "", ""
	if n.HasLeader {
		n.Voters = w.voters[n.Authority]
		n.Revision = max(n.Revision, w.nodes[leader].Revision)
	}
	if leader == name {
		n.Token = n.Authority
	}
	n.Votes = slices.ContainsFunc(n.Voters, func(v Voter) bool { return v.ID == n.ID })
	d, _ := n.watcher.Step(w.Context(), n.Self, w.now)
	if w.nodes[name] != n || n.off {
		return // it has died meanwhile
	}
	before := n.Epoch
	switch {
	case d.Action == Receive:
		from := w.nodes[d.Peer.Name]
		arrives := from != nil && !from.off && from.ID != ""
		if arrives {
			n.received = from.Revision
		}
		n.watcher.Received(d, arrives)
	case d.Action == Begin:
		if d.Inherits {
			n.Revision = n.received
		}
		w.begin(name, n, d.Record.Epoch)
	case d.Action == Join && w.reachesLeader(d):
		if n.ID == "" {
			w.serial++
			n.ID = fmt.Sprint("server", w.serial)
		}
		n.Authority, n.Epoch, n.Voters = d.Record.Token, d.Record.Epoch, w.voters[d.Record.Token]
		n.Revision, n.watcher = w.nodes[w.leader(n.Authority)].Revision, w.newWatcher(name)
	}
	if n.Epoch < before || (n.ID != "" && w.begun[n.Epoch] != n.Authority) {
		w.Fatalf("%s went from epoch %d to %d with %s; the epochs have %v", name, before, n.Epoch, n.Authority, w.begun)
	}
}

func (w *simCluster) begin(name string, n *simNode, epoch uint64) {
	if other, twice := w.begun[epoch]; twice {
		w.Fatalf("%s begins epoch %d, which has the log of %s", name, epoch, other)
	}
	if len(w.begun) > 0 && !w.deleted {
		w.Fatalf("%s begins epoch %d, although no machine is gone", name, epoch)
	}
	w.serial++
	if n.ID == "" {
		n.ID = fmt.Sprint("server", w.serial)
	}
	n.Authority, n.Epoch, n.Voters = fmt.Sprint("authority", w.serial), epoch, []Voter{{Name: name, ID: n.ID}}
	w.begun[epoch], w.voters[n.Authority], n.watcher = n.Authority, n.Voters, w.newWatcher(name)
}

func (w *simCluster) add(name string) {
	w.deleted = w.deleted || w.nodes[name] != nil
	w.nodes[name] = &simNode{Self: Self{MayVote: !w.control || name < "c"}, watcher: w.newWatcher(name)}
	if w.machines[name] == nil {
		w.machines[name] = &Machine{Name: name}
	}
}

// anything does one thing that can happen in a cluster.
func (w *simCluster) anything() {
	name := rapid.SampledFrom(names).Draw(w.T, "node")
	n := w.nodes[name]
	switch what := rapid.IntRange(0, 29).Draw(w.T, "what"); {
	case n == nil || what == 0:
		w.add(name)
	case what == 1: // the machine goes on
		delete(w.machines, name)
		w.deleted = true
	case what == 2:
		delete(w.machines, name)
		delete(w.nodes, name)
		w.deleted = true
	case what == 3 && w.machines[name] == nil:
		w.machines[name] = &Machine{Name: name}
	case what <= 5:
		n.off, n.watcher = !n.off, w.newWatcher(name)
	case what <= 7 && w.leader(n.Authority) != "":
		w.nodes[w.leader(n.Authority)].Revision += log.Revision(what)
	case what <= 9 && w.leader(n.Authority) != "":
		w.elect(n.Authority)
	case what <= 14:
		w.now = w.now.Add(3 * time.Second)
	default:
		w.step(name)
	}
}

// elect gives the votes to some of the running nodes.
func (w *simCluster) elect(authority string) {
	var voters []Voter
	for _, name := range rapid.Permutation(names).Draw(w.T, "voters") {
		n := w.nodes[name]
		mayVote := n != nil && !n.off && n.MayVote
		if mayVote && n.Authority == authority && len(voters) < 3 {
			voters = append(voters, Voter{Name: name, ID: n.ID})
		}
	}
	if len(voters) == 0 {
		return
	}
	for _, v := range slices.Concat(w.voters[authority], voters) {
		if w.runs(v, authority) {
			w.nodes[v.Name].Voters = voters
		}
	}
	w.voters[authority] = voters
}

// run lets a minute pass.
func (w *simCluster) run() {
	for range 60 {
		for _, name := range names {
			w.step(name)
		}
		w.now = w.now.Add(time.Second)
	}
}

// settle ends all faults, and expects one cluster of all nodes.
func (w *simCluster) settle() {
	w.calm = true
	for name, n := range w.nodes {
		n.off = false
		if w.machines[name] == nil {
			delete(w.nodes, name)
		}
	}
	if w.nodes["a"] == nil {
		w.add("a")
	}
	w.run()
	for name, n := range w.nodes {
		if n.Authority != w.record.Token || !n.HasLeader {
			for name, n := range w.nodes {
				w.Logf("%s: %+v, marked %+v", name, n.Self, w.machines[name].Mark)
			}
			w.Fatalf("%s is not in the epoch of %+v", name, w.record)
		}
	}
}

func TestEachEpochHasOneLogAndNoNodeGoesBack(t *testing.T) {
	t.Parallel()
	epochs := 0
	rapid.Check(t, func(t *rapid.T) {
		for range 10 {
			w := &simCluster{
				T: t, machines: map[string]*Machine{}, nodes: map[string]*simNode{}, voters: map[string][]Voter{}, begun: map[uint64]string{},
				control: rapid.Bool().Draw(t, "control plane"), now: time.Unix(1e9, 0),
			}
			for range rapid.IntRange(20, 300).Draw(t, "steps") {
				w.anything()
			}
			w.settle()
			epochs += len(w.begun) - 1
		}
	})
	if epochs < 100 {
		t.Errorf("only %d recoveries were tried", epochs)
	}
}

func TestTheLongestLogGoesOn(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := &simCluster{
			T: t, machines: map[string]*Machine{}, nodes: map[string]*simNode{},
			voters: map[string][]Voter{}, begun: map[uint64]string{}, now: time.Unix(1e9, 0),
		}
		for _, name := range names {
			w.add(name)
		}
		w.settle()
		for i, name := range rapid.Permutation(names[1:]).Draw(t, "logs") {
			w.nodes[name].Revision = log.Revision(i + 1)
		}
		w.nodes["a"].off = true
		for range 100 {
			w.step(rapid.SampledFrom(names).Draw(t, "node"))
			w.now = w.now.Add(time.Minute)
		}
		if w.record.Epoch != 0 {
			t.Fatalf("a silent voter has ended its epoch: %+v", w.record)
		}
		delete(w.machines, "a")
		w.add("a") // a new machine does not throw the history away
		w.settle()
		if got := w.nodes[w.record.Founder].Revision; got != 4 || w.record.Epoch != 1 {
			t.Fatalf("epoch %d goes on from revision %d, want epoch 1 and revision 4", w.record.Epoch, got)
		}
	})
}

func TestTheLeaderPublishesARotatedCA(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		voters := []Voter{{Name: "a", ID: "1"}}
		for id, want := range map[string]string{"1": "new", "of another cluster": "old"} {
			w := &simCluster{
				T: t, calm: true, machines: map[string]*Machine{"a": {Name: "a"}}, record: Record{Token: "old", Voters: []Voter{{Name: "a", ID: id}}},
			}
			leader := Self{ID: "1", Authority: "new", Token: "new", Voters: voters, Votes: true, HasLeader: true}
			if _, err := w.newWatcher("a").Step(t.Context(), leader, w.now); w.record.Token != want {
				t.Fatalf("with the voter %s, the record has the token %s: %v", id, w.record.Token, err)
			}
		}
	})
}

// Every node can write the record, and has a certificate of the cluster's CA.
func TestTheRecordCannotNameAWorkerAsVoter(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := &simCluster{
			T: t, machines: map[string]*Machine{}, nodes: map[string]*simNode{}, voters: map[string][]Voter{}, begun: map[uint64]string{},
			control: true, now: time.Unix(1e9, 0),
		}
		w.add("a")
		w.add("c")
		w.settle()
		worker := w.nodes["c"].ID
		w.record.Voters = []Voter{rapid.SampledFrom([]Voter{{Name: "c", ID: worker}, {Name: "a", ID: w.nodes["a"].ID}, {}}).Draw(t, "voter")}
		w.record.Voters[0].Address = "192.0.2.3:4747"
		name := rapid.SampledFrom([]string{"b", "d"}).Draw(t, "new node")
		w.add(name)
		d, err := w.nodes[name].watcher.Step(t.Context(), w.nodes[name].Self, w.now)
		trustsVoterOnly := slices.Contains(d.Servers, w.nodes["a"].ID) && !slices.Contains(d.Servers, worker)
		if err != nil || d.Action != Join || !trustsVoterOnly {
			t.Fatalf("%s may show its proof to %v, and the worker is %s: %+v, %v", name, d.Servers, worker, d, err)
		}
	})
}

// A worker has begun the epoch, since no machine of the control plane was left.
func TestTheControlPlaneVouchesForAVoterOutsideOfIt(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := &simCluster{
			T: t, machines: map[string]*Machine{}, nodes: map[string]*simNode{}, voters: map[string][]Voter{}, begun: map[uint64]string{},
			control: true, now: time.Unix(1e9, 0),
		}
		w.add("a")
		w.add("c")
		w.settle()
		delete(w.machines, "a")
		delete(w.nodes, "a")
		w.deleted = true
		w.run()
		w.settle()
		w.add("b")
		w.settle()
		if leader := w.leader(w.record.Token); leader != "c" {
			t.Fatalf("the leader is %q, want the worker", leader)
		}
	})
}

func TestAWorkerGivesItsLogAndGetsNoVote(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		w := &simCluster{
			T: t, machines: map[string]*Machine{}, nodes: map[string]*simNode{}, voters: map[string][]Voter{}, begun: map[uint64]string{},
			control: true, now: time.Unix(1e9, 0),
		}
		workers := rapid.Permutation(names[2:]).Draw(t, "workers")
		for _, name := range workers {
			w.add(name)
		}
		w.settle()
		for i, name := range workers {
			w.nodes[name].Revision = log.Revision(i + 1)
		}
		// This worker offers a log while all is well, and never sends it.
		w.nodes[workers[2]].off = true
		w.machines[workers[2]].Mark.Offer = Offer{Key: "key", Revision: 1000}
		w.add("b")
		w.run()
		if w.record.Epoch != 0 || !w.nodes["b"].HasLeader {
			t.Fatalf("an offer has kept a new node from its cluster: %+v", w.record)
		}
		w.add("a") // both lose their disks
		w.add("b")
		w.run()
		founder := w.nodes[w.record.Founder]
		if !founder.MayVote || founder.Revision != 2 || w.record.Epoch != 1 {
			t.Fatalf("%+v begins at revision %d, want epoch 1 of the control plane at revision 2", w.record, founder.Revision)
		}
		w.settle()
	})
}
