package bgp

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/fitness"
)

// observed is how long an event watches for something that must not happen.
const observed = 4 * time.Second

// event is a row of the table. The nodes n1 to n3 vote once all three have joined.
type event struct {
	name string
	do   func(*week)
	// cluster and local are the nodes that announce by BGP afterwards, as digits. One of them is the owner by L2, or one of owners.
	cluster, local, owners string
	// dead has the machines that are dead afterwards. Connections through or to a machine that dies may fail meanwhile.
	dead []int
	// dies says that one does, and spareLocal that it has no backend, so that the policy Local must not notice.
	dies, spareLocal bool
	noQuorum         bool
	// leaderGoes says that the former leader is missing in cluster and local, and is dead if one dies.
	leaderGoes bool
	// stays says that no address gets another owner.
	stays bool
}

var events = []event{
	{name: "one machine", do: func(*week) {}, cluster: "1", local: "1"},
	{name: "the last backend terminates", do: func(w *week) { w.setBackend(1, false) }, cluster: "1", local: "1", stays: true},
	{name: "a second machine joins", do: func(w *week) { w.join(2) }, cluster: "12", local: "1", owners: "2"},
	{name: "another backend is ready", do: func(w *week) { w.setBackend(2, true) }, cluster: "12", local: "2", owners: "2"},
	{
		name: "the only voter dies", do: func(w *week) { w.plug(1, false) }, cluster: "2",
		local: "2", dies: true, spareLocal: true, noQuorum: true, stays: true,
	},
	{name: "it returns", do: func(w *week) { w.plug(1, true); w.setBackend(1, true) }, cluster: "12", local: "12", owners: "2", stays: true},
	{name: "the other machine dies", do: func(w *week) { w.plug(2, false) }, cluster: "1", local: "1", dies: true, dead: []int{2}},
	{name: "it returns too", do: func(w *week) { w.plug(2, true) }, cluster: "12", local: "12", owners: "2"},
	{name: "two more machines join", do: grow, cluster: "1234", local: "12", stays: true},
	{name: "the addresses are spread", do: spread, cluster: "1234", local: "12"},
	{name: "nothing happens", do: idle, cluster: "1234", local: "12", stays: true},
	{name: "a pool is edited", do: func(w *week) { w.change(w.pools(50)) }, cluster: "1234", local: "12", stays: true},
	{name: "all nodes are excluded", do: func(w *week) { w.label(fitness.LabelExclude, 1, 2, 3, 4) }, cluster: "1234", local: "12"},
	{name: "one is not", do: func(w *week) { w.label("plain", 4) }, cluster: "4", local: "12"},
	{
		name: "one is cordoned", do: func(w *week) { w.label("plain", 1, 2, 3); w.label("node.kubernetes.io/unschedulable", 4) },
		cluster: "123", local: "12",
	},
	{name: "the worker gets addresses", do: func(w *week) { w.label("plain", 4); w.give(4) }, cluster: "1234", local: "12"},
	{name: "only the leader cannot reach it", do: leaderCannotReach, cluster: "1234", local: "12", stays: true},
	{name: "the leader's agent hangs", do: leaderHangs, cluster: "1234", local: "12", stays: true},
	{name: "the worker's agent is killed", do: func(w *week) { w.kill(4) }, cluster: "1234", local: "12", stays: true},
	{
		name: "a backend is added", do: func(w *week) { w.setBackend(3, true); time.Sleep(observed) }, cluster: "1234", local: "123", stays: true,
	},
	{name: "one that it knows terminates", do: func(w *week) { w.setBackend(1, false) }, cluster: "123", local: "23"},
	{name: "its agent returns", do: func(w *week) { w.restart(4) }, cluster: "1234", local: "23", stays: true},
	{name: "the worker gets addresses again", do: func(w *week) { w.give(4) }, cluster: "1234", local: "23"},
	{name: "there is no quorum", do: noQuorum, cluster: "1234", local: "23", stays: true},
	{
		name: "the worker dies", do: func(w *week) { w.plug(4, false) },
		cluster: "123", local: "23", dies: true, spareLocal: true, dead: []int{4},
	},
	{name: "the worker returns", do: func(w *week) { w.plug(4, true) }, cluster: "1234", local: "23", stays: true},
	{name: "the leader gets addresses", do: giveToLeader, cluster: "1234", local: "23"},
	{name: "the leader dies", do: func(w *week) { w.plug(w.led, false) }, cluster: "1234", local: "23", dies: true, leaderGoes: true},
	{name: "the former leader returns", do: func(w *week) { w.plug(w.led, true) }, cluster: "1234", local: "23", stays: true},
	{name: "the new leader gets addresses", do: giveToLeader, cluster: "1234", local: "23"},
	{name: "the leader hands over and stops", do: shutDown, cluster: "1234", local: "23", leaderGoes: true},
	{name: "it starts again", do: func(w *week) { w.restart(w.led) }, cluster: "1234", local: "23", stays: true},
	{
		name: "a node without an agent is removed", do: func(w *week) { w.give(4); w.kill(4); w.remove(4) },
		cluster: "123", local: "23", dies: true, spareLocal: true,
	},
	{
		name: "a running node is removed", do: func(w *week) { w.give(1); w.down[1] = true; w.remove(1) }, cluster: "23", local: "23", dies: true,
	},
}

// Each event happens once, while clients use all kinds of announcements, both policies and both families.
func TestOrdinaryWeek(t *testing.T) {
	w := newWeek(t)
	for i, e := range events {
		if !t.Run(e.name, func(t *testing.T) {
			defer func() { w.TB = w.keep }()
			w.TB = t
			w.run(e, i > 0)
		}) {
			return
		}
	}
}

func (w *week) run(e event, underLoad bool) {
	before := w.owners()
	loaded := slices.DeleteFunc(slices.Clone(w.targets), func(x target) bool {
		mayFail := e.dies && (x.policy == anyNode || !e.spareLocal)
		return !underLoad || mayFail
	})
	end := w.clients(loaded)
	if e.do(w); e.leaderGoes {
		e.cluster, e.local = strings.ReplaceAll(e.cluster, fmt.Sprint(w.led), ""), strings.ReplaceAll(e.local, fmt.Sprint(w.led), "")
		if e.dies {
			e.dead = []int{w.led}
		}
	}
	for _, x := range w.targets {
		nodes := map[string]string{anyNode: e.cluster, ownNode: e.local}[x.policy]
		if x.router == nil && e.owners != "" && strings.Contains(nodes, e.owners) {
			nodes = e.owners
		}
		w.settle(x, nodes, !e.noQuorum)
	}
	w.spared(e.dead)
	w.Must(end())
	w.Must(w.clients(w.targets)())
	for _, x := range w.targets {
		if err := x.client.Ping(x.addr, patience); err != nil {
			w.Errorf("ping to %s: %v", x, err)
		}
	}
	if after := w.owners(); e.stays && after != before {
		w.Errorf("addresses have moved:\n%s\nnow:\n%s", before, after)
	}
}

// owners lists the last move of each address that has an owner.
func (w *week) owners() (text string) {
	for _, x := range w.targets {
		if x.router == nil {
			owner, _, err := w.announcers(w.Context(), x.addr.String())
			w.Must(err)
			text += fmt.Sprintln(x.addr, owner.GetNode(), owner.GetRevision(), owner.GetReason())
		}
	}
	return text
}

func (w *week) kill(n int) {
	w.down[n] = true
	w.node(n).Agent.Kill()
	time.Sleep(observed)
}

func (w *week) remove(n int) {
	if out, err := w.up().Varve(w.Context(), "node", "remove", w.node(n).Name); err != nil {
		w.Fatal(out, err)
	}
}

func grow(w *week) {
	w.join(3)
	w.status("three voters", func(s *varvev1.ClusterStatusResponse) bool { return s.Voters == 3 })
	w.join(4)
	time.Sleep(2 * observed) // until they have settled
}

func spread(w *week) {
	if out := w.untilDone(w.node(3), "service", "spread"); !strings.Contains(out, "moved at revision") {
		w.Fatalf("service spread:\n%s", out)
	}
	if owners := w.owners(); strings.Count(owners, " n2 ") != 1 {
		w.Fatalf("n2 should have one address:\n%s", owners)
	}
}

func idle(w *week) {
	revision := func() uint64 {
		return w.status("a status", func(*varvev1.ClusterStatusResponse) bool { return true }).Revision
	}
	before := revision()
	if time.Sleep(observed); revision() != before {
		w.Errorf("%d events were appended", revision()-before)
	}
}

// leaderCannotReach leaves only the tunnel from the leader to the worker.
func leaderCannotReach(w *week) {
	w.sh(w.node(4).NS, "nft 'table ip cut { chain in { type filter hook input priority 0; ip saddr %s ip protocol { tcp, icmp } drop; }; }'",
		w.node(w.leader()).Addr)
	time.Sleep(observed)
	w.sh(w.node(4).NS, "nft delete table ip cut")
}

func giveToLeader(w *week) {
	w.led = w.leader()
	w.give(w.led)
}

func shutDown(w *week) {
	w.untilDone(w.node(w.led), "node", "hand-over")
	w.down[w.led] = true
	w.node(w.led).Agent.Stop()
}

func leaderHangs(w *week) {
	old := w.leader()
	w.down[old] = true
	w.Must(w.node(old).Pause(true))
	w.status("another leader", func(s *varvev1.ClusterStatusResponse) bool {
		return s.Leader != "" && s.Leader != w.node(old).Name && !s.Partial
	})
	w.Must(w.node(old).Pause(false))
	delete(w.down, old)
	w.Ready(w.node(old))
}

func noQuorum(w *week) {
	for _, still := range []bool{true, false} {
		w.Must(w.node(1).Pause(still))
		w.Must(w.node(2).Pause(still))
		time.Sleep(observed)
	}
}
