package bgp

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/netns"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log/eventpb"
)

// patience is how long one connection may take. TCP repeats its packets meanwhile; the test repeats nothing.
const patience = 30 * time.Second

// The traffic policies.
const (
	anyNode = "Cluster"
	ownNode = "Local"
)

// target is an address of a service, and one way to it.
type target struct {
	policy string
	router *router // nil: by ARP or NDP
	client *netns.NS
	addr   netip.Addr
}

func (x target) String() string {
	return fmt.Sprintf("%s (%s) from %s", x.addr, x.policy, x.client.Name())
}

func (x target) port() netip.AddrPort { return netip.AddrPortFrom(x.addr, 80) }

// week is a cluster with four nodes, and a service for each traffic policy and each kind of announcement.
type week struct {
	*routedCluster
	keep    *testing.T // the whole test
	targets []target
	// backends says for each node whose container is a backend whether that is ready, or terminates.
	backends map[int]bool
	// down has the nodes that cannot answer calls, or cannot read the log.
	down map[int]bool
	led  int // the node that was the leader when it got addresses
}

// The last parts of the addresses, by kind of announcement and traffic policy.
var lastOf = map[string]map[string]int{"l2": {anyNode: 200, ownNode: 201}, "bgp": {anyNode: 1, ownNode: 2}}

func addressesOf(kind, policy string) []string {
	if last := lastOf[kind][policy]; kind == "l2" {
		return []string{fmt.Sprint("192.0.2.", last), fmt.Sprint("2001:db8::", last)}
	}
	return []string{fmt.Sprint("10.99.0.", lastOf[kind][policy]), fmt.Sprint("fd99::", lastOf[kind][policy])}
}

// newWeek starts the first node, with a backend.
func newWeek(t *testing.T) *week {
	w := &week{routedCluster: newMachines(t, 4), keep: t, backends: map[int]bool{}, down: map[int]bool{2: true, 3: true, 4: true}}
	w.Settings += "node-silent-after: 2s\n"
	neighbour := w.machine("neighbour")
	for _, policy := range []string{anyNode, ownNode} {
		for i := range 2 {
			w.targets = append(w.targets, target{policy, nil, neighbour.NS, netip.MustParseAddr(addressesOf("l2", policy)[i])})
			for _, r := range []*router{w.frr, w.bird} {
				w.targets = append(w.targets, target{policy, r, r.client, netip.MustParseAddr(addressesOf("bgp", policy)[i])})
			}
		}
	}
	_, err := testbin.BuildSpeaker(filepath.Dir(w.Binary))
	w.Must(err)
	w.write("secret", password)
	w.frr.startFRR()
	w.bird.startBIRD()
	w.join(1)
	// Without graceful restart, so that BFD ends the routes of a dead machine.
	peering := regexp.MustCompile(`gracefulRestart: \{.*?\}, `).ReplaceAllString(w.peering("bfd: {detectMultiplier: 20}"), "")
	manifests := []string{w.pools(99), w.l2Policy(""), peering, advertisement("all", "all", balancers)}
	for kind, class := range map[string]string{"l2": "l2-announcer", "bgp": "bgp-control-plane"} {
		for policy := range lastOf[kind] {
			manifests = append(manifests, fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, annotations: {lbipam.cilium.io/ips: %q}},
 spec: {type: LoadBalancer, loadBalancerClass: io.cilium/%s, externalTrafficPolicy: %s,
 ipFamilyPolicy: RequireDualStack, ports: [{port: 80}]}}`,
				strings.ToLower(kind+"-"+policy), strings.Join(addressesOf(kind, policy), ","), class, policy))
		}
	}
	w.change(manifests...)
	w.setBackend(1, true)
	return w
}

func (w *week) node(n int) *testcluster.Machine { return w.nodes[n-1] }

// join starts a node, with a container.
func (w *week) join(n int) {
	w.start(n-1, n == 4)
	delete(w.down, n)
	defer func(step testing.TB) { w.TB = step }(w.TB)
	w.TB = w.keep // the container outlives the event
	w.server(w.node(n), fmt.Sprint("web", n), "web", 10)
}

// up returns a node that works.
func (w *week) up() *testcluster.Machine {
	n := 1
	for w.down[n] {
		n++
	}
	return w.node(n)
}

func (w *week) change(manifests ...string) {
	w.Helper()
	w.untilDone(w.up(), "service", "apply", "-f", w.write("manifest.yaml", strings.Join(manifests, "\n---\n")))
}

// pools returns a pool with the nodes' own network, and one behind the routers.
func (w *week) pools(last int) string {
	return object("LoadBalancerIPPool", "name: lan", `blocks: [{cidr: 192.0.2.0/24}, {cidr: "2001:db8::/112"}]`) + "\n---\n" +
		object("LoadBalancerIPPool", "name: far", `blocks: [{start: 10.99.0.1, stop: 10.99.0.%d}, {cidr: "fd99::/112"}]`, last)
}

func (w *week) l2Policy(more string) string {
	return `{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, ` +
		`metadata: {name: lan}, spec: {loadBalancerIPs: true, interfaces: ["^eth0$"], ` + more + "}}"
}

// setBackend makes the container of a node a ready or a terminating backend of all services.
func (w *week) setBackend(n int, ready bool) {
	w.backends[n] = ready
	w.writeBackends()
}

func (w *week) writeBackends() {
	var lists []string
	for _, name := range []string{"l2-cluster", "l2-local", "bgp-cluster", "bgp-local"} {
		for family, address := range map[int]string{4: "10.244.%d.10", 6: "fd00:10:244:%d::10"} {
			var all []string
			for _, n := range slices.Sorted(maps.Keys(w.backends)) {
				all = append(all, fmt.Sprintf(`{addresses: ["`+address+`"], nodeName: n%[1]d, conditions: {ready: %t, serving: true, terminating: %t}}`,
					n, w.backends[n], !w.backends[n]))
			}
			lists = append(lists, fmt.Sprintf(
				`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %s-%d, labels: {kubernetes.io/service-name: %[1]s}},
 addressType: IPv%[2]d, ports: [{port: 8080}], endpoints: [%s]}`, name, family, strings.Join(all, ", ")))
		}
	}
	w.change(lists...)
}

// label gives nodes one label, as Kubernetes would.
func (w *week) label(key string, nodes ...int) {
	for _, n := range nodes {
		e := &eventpb.Event{
			Payload: &eventpb.Event_NodeLabelled{NodeLabelled: &eventpb.NodeLabelled{Name: w.node(n).Name, Labels: map[string]string{key: ""}}},
		}
		_, err := w.up().Client.Log.Append(w.Context(), connect.NewRequest(&varvev1.AppendRequest{Events: []*eventpb.Event{e}}))
		w.Must(err)
	}
}

// give makes a node the owner of the addresses with the policy Cluster.
func (w *week) give(n int) {
	w.change(strings.Replace(w.l2Policy(fmt.Sprintf("nodeSelector: {matchLabels: {kubernetes.io/hostname: n%d}}, ", n)+
		"serviceSelector: {matchLabels: {io.kubernetes.service.name: l2-cluster}}"), "name: lan", "name: one", 1),
		w.l2Policy("serviceSelector: {matchLabels: {io.kubernetes.service.name: l2-local}}"))
	for _, a := range addressesOf("l2", anyNode) {
		w.Eventually("the owner of "+a, func(ctx context.Context) error {
			owner, _, err := w.announcers(ctx, a)
			if err == nil && owner.GetNode() != w.node(n).Name {
				err = fmt.Errorf("%v", owner)
			}
			return err
		})
	}
	w.change(w.l2Policy(""))
	w.untilDone(w.up(), "service", "edge", "delete", "--ignore-not-found", "l2/one")
}

// announcers returns what `varve service get` says about an address.
func (w *week) announcers(ctx context.Context, address string) (owner *varvev1.AddressOwner, byBGP []string, err error) {
	r, err := w.up().Client.Services.Get(ctx, connect.NewRequest(&varvev1.GetServiceRequest{Address: address}))
	if err != nil {
		return nil, nil, err
	}
	for _, x := range r.Msg.Service.LoadBalancer {
		if x.Address == address {
			owner = x.Owner
		}
	}
	for _, x := range r.Msg.Service.Advertised {
		if x.Address == address {
			byBGP = x.Nodes
		}
	}
	return owner, byBGP, nil
}

func (w *week) status(want string, ok func(*varvev1.ClusterStatusResponse) bool) (s *varvev1.ClusterStatusResponse) {
	w.Helper()
	w.Eventually(want, func(ctx context.Context) error {
		r, err := w.up().ClusterStatus(ctx)
		if err != nil {
			return err
		}
		s = r
		if !ok(s) {
			return fmt.Errorf("%v", s)
		}
		return nil
	})
	return s
}

func (w *week) leader() int {
	return int(w.status("a leader", func(s *varvev1.ClusterStatusResponse) bool { return s.Leader != "" && !s.Partial }).Leader[1] - '0')
}

func (w *week) plug(n int, in bool) {
	w.down[n] = !in
	w.Must(w.node(n).Plug(in))
}

func (w *week) restart(n int) {
	w.Must(w.node(n).Restart())
	w.Ready(w.node(n))
	delete(w.down, n)
}

// settle waits until exactly these nodes are a target's next hops, or one of them is its owner and answers alone. They
// are given as digits. Without a quorum the log may name others.
func (w *week) settle(x target, digits string, quorum bool) {
	w.Helper()
	var nodes []string
	for _, d := range digits {
		nodes = append(nodes, "n"+string(d))
	}
	if x.router != nil {
		x.router.wantRoute(netip.PrefixFrom(x.addr, x.addr.BitLen()).String(), nodes...)
	}
	w.Eventually(fmt.Sprintf("%s is announced by %v", x, nodes), func(ctx context.Context) error {
		owner, byBGP, err := w.announcers(ctx, x.addr.String())
		switch {
		case err != nil:
			return err
		case x.router != nil && quorum && !slices.Equal(byBGP, nodes), x.router == nil && !slices.Contains(nodes, owner.GetNode()):
			return fmt.Errorf("the log names the owner %v, and %v for BGP", owner, byBGP)
		case x.router == nil && x.addr.Is4():
			return w.answersAlone(ctx, x, int(owner.Node[1]-'0'))
		}
		return nil
	})
}

func (w *week) answersAlone(ctx context.Context, x target, n int) error {
	link, err := w.node(n).NS.Output(ctx, "ip", "-br", "link", "show", "eth0")
	if err != nil {
		return err
	}
	replies, _ := x.client.Output(ctx, "arping", "-b", "-c", "2", "-I", "eth0", x.addr.String()) // it fails without an answer
	macs := slices.Compact(regexp.MustCompile(`[0-9a-f:]{17}`).FindAllString(strings.ToLower(replies), -1))
	if len(macs) != 1 || !strings.Contains(link, macs[0]) {
		return fmt.Errorf("%v answer, and the owner has %s", macs, link)
	}
	return nil
}

// spared waits until the log says which machines are dead.
func (w *week) spared(dead []int) {
	w.Helper()
	w.Eventually(fmt.Sprintf("only the backends on %v are dead", dead), func(ctx context.Context) error {
		r, err := w.up().Client.Services.Get(ctx, connect.NewRequest(&varvev1.GetServiceRequest{Address: addressesOf("bgp", anyNode)[0]}))
		if err != nil {
			return err
		}
		for _, b := range r.Msg.Service.Backends {
			if (b.State == "dead") != slices.Contains(dead, int(b.Node[1]-'0')) {
				return fmt.Errorf("%v", b)
			}
		}
		for n := range w.nodes {
			if w.down[n+1] {
				continue
			}
			s, err := w.node(n+1).Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
			if err != nil || s.Msg.AppliedRevision < r.Msg.Revision {
				return errors.Join(fmt.Errorf("n%d is behind", n+1), err)
			}
		}
		return nil
	})
}

// clients keeps some connections to each target open, and makes new ones all the time. The result ends that, uses the open
// connections again, and returns all failures.
func (w *week) clients(targets []target) (end func() error) {
	const kept = 8
	ctx, cancel := context.WithCancel(w.Context())
	var running, opened sync.WaitGroup
	errs := make([]error, len(targets))
	for i, x := range targets {
		opened.Add(1)
		running.Go(func() {
			fail := func(what string, err error) {
				if err != nil && errs[i] == nil {
					errs[i] = fmt.Errorf("%s connection to %s at %s: %w", what, x, time.Now().Format(time.StampMilli), err)
				}
			}
			var long []net.Conn
			for range kept {
				c, err := w.dial(x)
				if fail("a first", err); err == nil {
					defer c.Close()
					long = append(long, c)
				}
			}
			opened.Done()
			for range timing.Every(ctx, 100*time.Millisecond) {
				fail("a new", x.client.ExchangeTCP(x.port(), patience))
			}
			for _, c := range long {
				if errs[i] == nil {
					fail("a long", netns.RoundTrip(c, "after", patience))
				}
			}
		})
	}
	opened.Wait()
	end = func() error { cancel(); running.Wait(); return errors.Join(errs...) }
	w.Cleanup(func() { _ = end() })
	return end
}

func (w *week) dial(x target) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(w.Context(), patience)
	defer cancel()
	c, err := x.client.DialTCP(ctx, x.port())
	if err != nil {
		return nil, err
	}
	if err := netns.RoundTrip(c, "before", patience); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}
