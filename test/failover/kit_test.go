// Package failover tests who announces the addresses of services, with the real binary and a client outside the
// cluster: while machines, agents and links fail, and while nodes shut down.
package failover

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/internal/x/timing"
)

// services is how many services there are. Each has an address of both families.
const services = 4

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

type machine = *testcluster.Machine

// site is a network with three voters, a worker, a client, and a server that is the backend of all services.
type site struct {
	*testcluster.Kit
	nodes          []machine
	client, server machine
	// down has the nodes that cannot answer calls, or cannot read the log.
	down map[machine]bool
}

func newSite(t *testing.T) *site {
	s := &site{Kit: testcluster.NewKitOf(t, binary), down: map[machine]bool{}}
	s.Settings = "bpf-lb-sock: false\ndns-proxy: \"off\"\n"
	if !*defaults {
		s.Settings += testcluster.BusyMachine + "node-silent-after: 1500ms\n" // so a node has settled after 4.5 s
	}
	s.client, s.server = s.add("client"), s.add("server")
	s.EchoTCP(s.server.NS, 8080, netip.IPv6Unspecified())
	for _, name := range []string{"n1", "n2", "n3", "worker"} {
		s.nodes = append(s.nodes, s.add(name))
	}
	s.Start(s.nodes[0])
	join := func() []string { return strings.Fields(s.varveAt(s.up(), "token", "create", "--voter"))[2:] }
	s.Must(s.nodes[1].Start(join()...), s.nodes[2].Start(join()...))
	s.Eventually("three voters", func(ctx context.Context) error {
		r, err := s.nodes[0].ClusterStatus(ctx)
		if err == nil && r.Voters != 3 {
			err = fmt.Errorf("%d voters", r.Voters)
		}
		return err
	})
	s.Start(s.nodes[3], strings.Fields(s.varveAt(s.up(), "token", "create", "--worker"))[2:]...)
	return s
}

// add makes a machine with both families.
func (s *site) add(name string) machine {
	m := s.AddMachine(name)
	s.Sh(m.NS, fmt.Sprintf("ip address add 2001:db8::%d/64 dev eth0 nodad", m.Addr.As4()[3]))
	return m
}

// up returns a node that works.
func (s *site) up() machine {
	return s.nodes[slices.IndexFunc(s.nodes, func(m machine) bool { return !s.down[m] })]
}

// unlessStalled returns the error of a step, unless a stall of the machine explains it and the next try works.
func (s *site) unlessStalled(step func() error) error {
	return repeatIfStalled(s, func() func() time.Duration { return watchStalls(s, s.TempDir()) }, step)
}

// varveAt runs a command, which must work unless the machine stalls.
func (s *site) varveAt(m machine, args ...string) (out string) {
	s.Helper()
	s.Must(s.unlessStalled(func() (err error) {
		out, err = m.Change(s.Context(), args...)
		return err
	}))
	return out
}

func (s *site) apply(manifests string) {
	s.Helper()
	s.varveAt(s.up(), "service", "apply", "-f", s.File("manifests.yaml", manifests))
}

// pool has addresses in the site's network, from the last byte first on.
func pool(first int) string {
	return fmt.Sprintf(`---
{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan},
 spec: {blocks: [{start: 192.0.2.%[1]d, stop: 192.0.2.%[2]d}, {start: "2001:db8::%[1]d", stop: "2001:db8::%[2]d"}]}}
`, first, first+9)
}

func (s *site) announce() {
	manifests := pool(100) +
		"---\n{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan}, spec: {loadBalancerIPs: true}}\n"
	for i := range services {
		manifests += fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: s%d}, "+
			"spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, ports: [{port: 80}]}}\n", i)
		for family, backend := range map[string]string{"4": s.server.Addr.String(), "6": fmt.Sprint("2001:db8::", s.server.Addr.As4()[3])} {
			manifests += fmt.Sprintf(`---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s%[1]d-%[2]s, labels: {kubernetes.io/service-name: s%[1]d}},
 addressType: IPv%[2]s, ports: [{port: 8080}], endpoints: [{addresses: [%[3]q]}]}
`, i, family, backend)
		}
	}
	s.apply(manifests)
}

func (s *site) leader() (leader machine) {
	s.Helper()
	s.Eventually("a leader", func(ctx context.Context) error {
		r, err := s.up().ClusterStatus(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(s.nodes, func(m machine) bool { return m.Name == r.Leader })
		if i < 0 {
			return errors.New("none")
		}
		leader = s.nodes[i]
		return nil
	})
	return leader
}

// follower returns a voter that is not the leader.
func (s *site) follower() machine {
	leader := s.leader()
	return s.nodes[slices.IndexFunc(s.nodes, func(m machine) bool { return m != leader })]
}

// owners has the owner of each address from the pool.
type owners map[netip.Addr]*varvev1.AddressOwner

func (o owners) of(m machine) (all []netip.Addr) {
	for a, owner := range o {
		if owner.GetNode() == m.Name {
			all = append(all, a)
		}
	}
	return all
}

// await waits until a working node's log has owners that pass a check.
func (s *site) await(what string, check func(owners) bool) (now owners) {
	s.Helper()
	s.Eventually(what, func(ctx context.Context) error {
		r, err := s.up().Client.Services.List(ctx, connect.NewRequest(&varvev1.ListServicesRequest{}))
		if err != nil {
			return err
		}
		now = owners{}
		for _, x := range r.Msg.Services {
			for _, b := range x.LoadBalancer {
				if b.Pool != "" {
					now[netip.MustParseAddr(b.Address)] = b.Owner
				}
			}
		}
		if len(now) != 2*services || !check(now) {
			return fmt.Errorf("%v", now)
		}
		return nil
	})
	return now
}

func (s *site) owners() owners {
	s.Helper()
	return s.await("owners", func(owners) bool { return true })
}

// even spreads the addresses until all nodes have their share, and all addresses answer.
func (s *site) even() owners {
	s.Helper()
	now := s.await("an even spread", func(o owners) bool {
		uneven := slices.ContainsFunc(s.nodes, func(m machine) bool { return len(o.of(m)) != len(o)/len(s.nodes) })
		if uneven {
			_, _ = s.up().Varve(s.Context(), "service", "spread") // the owners show whether it has worked
		}
		return !uneven
	})
	s.answer(now)
	return now
}

// answer waits until all addresses answer the client.
func (s *site) answer(all owners) {
	s.Helper()
	for a := range all {
		s.Eventually(a.String()+" answers", func(context.Context) error {
			return s.client.NS.ExchangeTCP(netip.AddrPortFrom(a, 80), 2*time.Second)
		})
	}
}

// load is a client that opens connections to each address, one after the other.
type load struct {
	stop func()

	mu          sync.Mutex
	made        int
	openSince   map[netip.Addr]time.Time // when the newest connection to each address began
	failed      []error
	longestWait time.Duration // between two good connections to one address
}

// load starts the client. It gives a connection up after limit.
func (s *site) load(to owners, limit time.Duration) *load {
	ctx, cancel := context.WithCancel(s.Context())
	var running sync.WaitGroup
	l := &load{stop: func() { cancel(); running.Wait() }, openSince: map[netip.Addr]time.Time{}}
	s.Cleanup(l.stop)
	for a := range to {
		running.Go(func() {
			good := time.Now()
			for range timing.Every(ctx, 50*time.Millisecond) {
				l.mu.Lock()
				l.openSince[a] = time.Now()
				l.mu.Unlock()
				err := s.client.NS.ExchangeTCP(netip.AddrPortFrom(a, 80), limit)
				l.mu.Lock()
				l.made, l.longestWait = l.made+1, max(l.longestWait, time.Since(good))
				if err == nil {
					good = time.Now()
				} else {
					l.failed = append(l.failed, err)
				}
				l.mu.Unlock()
			}
		})
	}
	return l
}

// awaitOpen waits until the connections that are open now have ended.
func (l *load) awaitOpen(t testing.TB) {
	now := time.Now()
	testwait.True(t, "the end of the open connections", func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return !slices.ContainsFunc(slices.Collect(maps.Values(l.openSince)), now.After)
	})
}

// lost returns the errors of the failed connections. The client must have stopped.
func (l *load) lost() error { return lost(errors.Join(l.failed...)) }

// lost marks the error of a connection, if there is one, as errLost.
func lost(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", errLost, err)
}
