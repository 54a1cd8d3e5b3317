package failover

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

var defaults = flag.Bool("defaults", false, "run the agents with their default timers; -v then shows how long addresses do not answer")

// One cluster goes through all steps, since starting one is the largest cost.
func TestFailover(t *testing.T) {
	s := newSite(t)
	s.announce()
	for _, step := range []struct {
		name string
		run  func(*site) error
	}{
		{"idle", idle},
		{"Local follows its backend", localFollowsBackend},
		{"agent fails", agentFails},
		{"only the leader is cut off", leaderCannotReach},
		{"worker dies", func(s *site) error { return dies(s, s.nodes[3]) }},
		{"leader dies", func(s *site) error { return dies(s, s.leader()) }},
		{"leader shuts down", func(s *site) error { return shutsDown(s, s.leader()) }},
		{"no quorum", noQuorum},
		{"pool is edited", poolIsEdited},
		{"link for announcing fails", linkFails},
		{"worker hands over, and is removed", handOverAndRemove},
	} {
		if !t.Run(step.name, func(t *testing.T) {
			defer func(parent testing.TB) { s.TB = parent }(s.TB)
			s.TB = t
			s.Must(s.unlessStalled(func() error { return step.run(s) }))
		}) {
			return
		}
	}
}

// observed is how long a step watches for something that must not happen. A failover takes less.
const observed = 2500 * time.Millisecond

// steady checks that no address moves, and no connection fails, during a fault.
func (s *site) steady(before owners, fault func()) error {
	l := s.load(before, 30*time.Second)
	fault()
	time.Sleep(observed)
	l.stop()
	for a, now := range s.owners() {
		if now.GetRevision() != before[a].GetRevision() {
			return fmt.Errorf("%s has moved: %v", a, now)
		}
	}
	return l.lost()
}

func idle(s *site) error {
	before := s.even()
	revision := func() uint64 {
		r, err := s.up().Status(s.Context())
		s.Must(err)
		return r.Revision
	}
	first := revision()
	if err := s.steady(before, func() {}); err != nil {
		return err
	}
	if last := revision(); last != first {
		return fmt.Errorf("%d events were appended", last-first)
	}
	if out, _ := s.up().Varve(s.Context(), "status", "-o", "wide"); !strings.Contains(out, "this node owns 2 of 8 addresses") {
		return fmt.Errorf("varve status:\n%s", out)
	}
	return nil
}

// localFollowsBackend moves the only container of a service with the policy Local from node to node.
func localFollowsBackend(s *site) error {
	const address = "192.0.2.90"
	s.apply(`{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: local}, spec: {externalIPs: true}}
---
{apiVersion: v1, kind: Service, metadata: {name: local},
 spec: {type: NodePort, externalTrafficPolicy: Local, externalIPs: [` + address + `], selector: {app: local}, ports: [{port: 80}]}}`)
	for _, m := range []machine{s.nodes[1], s.nodes[3]} {
		pod, err := testns.New("local-" + m.Name)
		s.Must(err)
		defer pod.Close()
		echo, err := pod.EchoTCP(netip.MustParseAddrPort("0.0.0.0:80"))
		s.Must(err)
		defer echo.Close()
		s.varveAt(m, "endpoint", "add", "local-"+m.Name, "--netns", pod.Path(), "--labels", "app=local")
		s.awaitOwner(address, m.Name, "")
		s.Eventually("an answer from "+m.Name, func(context.Context) error {
			return s.client.NS.ExchangeTCP(netip.MustParseAddrPort(address+":80"), time.Second)
		})
		s.varveAt(m, "endpoint", "delete", "--ignore-not-found", "local-"+m.Name)
		s.awaitOwner(address, "", "backend")
	}
	s.varveAt(s.up(), "service", "delete", "--ignore-not-found", "local")
	s.varveAt(s.up(), "service", "edge", "delete", "--ignore-not-found", "l2/local")
	return nil
}

// awaitOwner waits until an external address has an owner, or "", for a reason that contains a text.
func (s *site) awaitOwner(address, node, reason string) {
	s.Eventually("the owner "+node, func(ctx context.Context) error {
		r, err := s.up().Client.Services.Get(ctx, connect.NewRequest(&varvev1.GetServiceRequest{Address: address}))
		if err != nil {
			return err
		}
		if owner := r.Msg.Service.LoadBalancer[0].Owner; owner.GetNode() != node || !strings.Contains(owner.GetReason(), reason) {
			return fmt.Errorf("%v", owner)
		}
		return nil
	})
}

// agentFails kills the worker's agent and freezes that of the leader. Both machines ignore pings, and from now on
// a policy for all nodes allows nothing.
func agentFails(s *site) error {
	s.varveAt(s.up(), "policy", "apply", "-f", s.File("manifests.yaml", "{apiVersion: cilium.io/v2, "+
		"kind: CiliumClusterwideNetworkPolicy, metadata: {name: closed}, spec: {nodeSelector: {}, ingress: [{}], egress: [{}]}}"))
	before, leader, worker := s.even(), s.leader(), s.nodes[3]
	for _, m := range []machine{leader, worker} {
		s.Sh(m.NS, "echo 1 >/proc/sys/net/ipv4/icmp_echo_ignore_all")
		defer s.Sh(m.NS, "echo 0 >/proc/sys/net/ipv4/icmp_echo_ignore_all")
	}
	s.down[leader], s.down[worker] = true, true
	err := s.steady(before, func() {
		worker.Agent.Kill()
		s.Must(leader.Pause(true))
		time.Sleep(observed) // for the election
	})
	clear(s.down)
	// The old leader wakes up, and all its questions are overdue.
	return errors.Join(err, s.steady(before, func() {
		s.Must(leader.Pause(false), worker.Restart())
		s.Ready(worker)
	}))
}

func leaderCannotReach(s *site) error {
	before, worker := s.even(), s.nodes[3]
	defer func() { s.Must(worker.LoseNone()) }()
	return s.steady(before, func() { s.Must(worker.Lose(testcluster.In, s.leader())) })
}

// dies pulls a machine's cable, and plugs it in again.
func dies(s *site, m machine) error {
	before := s.even()
	l := s.load(before, 100*time.Millisecond)
	s.down[m] = true
	s.Must(m.Plug(false))
	after := s.await("other owners", func(o owners) bool { return len(o.of(m)) == 0 })
	s.answer(after)
	l.stop()
	s.Logf("the longest wait of the client: %s", l.longestWait.Round(time.Millisecond))
	s.Must(m.Plug(true))
	clear(s.down)
	s.even()

	for a, now := range after {
		if lost := slices.Contains(before.of(m), a); lost != (now.Revision != before[a].Revision) {
			return fmt.Errorf("%s: before %v, after %v", a, before[a], now)
		}
	}
	a := before.of(m)[0]
	out := s.varveAt(s.up(), "service", "get", a.String(), "--at", fmt.Sprint(after[a].Revision))
	if !strings.Contains(out, "node "+m.Name+" does not answer") {
		return fmt.Errorf("varve service get --at:\n%s", out)
	}
	return nil
}

// shutsDown ends a node's agent with SIGTERM, and then takes its network away.
func shutsDown(s *site, m machine) error {
	before := s.even()
	l := s.load(before, 30*time.Second)
	s.down[m] = true
	began := time.Now()
	m.Agent.Stop()
	s.Logf("the agent has ended after %s", time.Since(began).Round(time.Millisecond))
	said := m.Agent.Log()
	l.awaitOpen(s) // those from before the move go on through this node
	s.Must(m.Plug(false))
	time.Sleep(time.Second)
	l.stop()
	s.Logf("%d connections, %d failed; the longest wait of the client: %s", l.made, len(l.failed), l.longestWait.Round(time.Millisecond))
	after := s.owners()
	s.Must(m.Plug(true), m.Restart())
	s.Ready(m)
	clear(s.down)

	for _, a := range before.of(m) {
		if after[a].Reason != "node "+m.Name+" shuts down" || !strings.Contains(said, "have taken over") {
			return fmt.Errorf("%s: %v; the agent said:\n%s", a, after[a], said)
		}
	}
	return l.lost()
}

// noQuorum freezes two voters. The worker's addresses then stay with it, although it is cut off.
func noQuorum(s *site) error {
	before, leader, worker := s.even(), s.leader(), s.nodes[3]
	others := slices.DeleteFunc(slices.Clone(s.nodes[:3]), func(m machine) bool { return m == leader })
	for _, m := range others {
		s.down[m] = true
		s.Must(m.Pause(true))
	}
	s.Must(worker.Plug(false))
	var err error
	for a, owner := range before {
		if owner.Node != worker.Name && err == nil {
			err = s.client.NS.ExchangeTCP(netip.AddrPortFrom(a, 80), 30*time.Second)
		}
	}
	time.Sleep(observed)
	kept := s.owners().of(worker)
	for _, m := range others {
		s.Must(m.Pause(false))
	}
	s.answer(s.await("a move once there is a quorum", func(o owners) bool { return len(o.of(worker)) == 0 }))
	s.Must(worker.Plug(true))
	clear(s.down)
	if len(kept) != len(before.of(worker)) {
		return fmt.Errorf("without a quorum, the worker has kept only %v", kept)
	}
	return lost(err)
}

func poolIsEdited(s *site) error {
	s.apply(pool(100))
	before := s.even()
	if err := s.steady(before, func() { s.apply(pool(95)) }); err != nil { // it still has the addresses in use
		return err
	}
	s.apply(pool(200))
	s.await("new addresses", func(o owners) bool { return o[netip.MustParseAddr("192.0.2.200")] != nil })
	s.even()
	return nil
}

// linkFails announces a further address on a second interface, which only two nodes have.
func linkFails(s *site) error {
	with := s.nodes[2:]
	for i, m := range with {
		s.Sh(m.NS, fmt.Sprintf("ip link add eth1 type veth peer name far; "+
			"ip address add 198.51.100.%d/24 dev eth1; ip link set eth1 up; ip link set far up", i+1))
	}
	s.apply(
		`{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: second},
 spec: {externalIPs: true, interfaces: ["^eth1$"]}}
---
{apiVersion: v1, kind: Service, metadata: {name: second}, spec: {externalIPs: [198.51.100.100], ports: [{port: 80}]}}`)
	await := func(node, reason string) { s.awaitOwner("198.51.100.100", node, reason) }
	s.Sh(with[0].NS, "ip link set far down")
	await(with[1].Name, "")
	s.Sh(with[1].NS, "ip link set far down")
	await("", "cannot announce")
	s.Sh(with[0].NS, "ip link set far up")
	await(with[0].Name, "")
	return nil
}

func handOverAndRemove(s *site) error {
	worker := s.nodes[3]
	s.varveAt(worker, "node", "hand-over")
	s.await("no address at the worker", func(o owners) bool { return len(o.of(worker)) == 0 })
	gone := s.follower()
	s.down[gone] = true
	tried := false
	s.Must(s.unlessStalled(func() error {
		out, err := s.up().Varve(s.Context(), "node", "remove", gone.Name)
		if tried && strings.Contains(out, "is not in the cluster") { // the try before the stall has worked
			return nil
		}
		tried = true
		return err
	}))
	after := s.await("no address at the removed node", func(o owners) bool { return len(o.of(gone)) == 0 })
	s.Must(gone.Plug(false))
	s.answer(after)
	return nil
}
