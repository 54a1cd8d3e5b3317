package matrix

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// startLimit is how long a step may take while a topology is made, on a busy or an emulated machine.
const startLimit = 10 * time.Minute

// topology has two connected clusters in one mode, and a machine outside. It knows nothing of combinations.
type topology struct {
	*testcluster.Kit
	mode    value
	network value
	profile profile
	taps    []tap
	wire    *wire

	here, there *node // the nodes of the cluster "home"
	far         *node // the only node of the cluster "far"

	server          *container           // runs here
	clients         map[*node]*container // one on each node
	router, outside *testns.NS
	announces       map[value]bool // the ways whose objects are applied
}

type node struct {
	*testcluster.Machine
	number          int
	cluster         string
	addrs, tunAddrs dual
	uplinks         []string
	hops            []hop // of the routers
	cgroup          *testns.Cgroup
	flows           *flowRecord
	flags           []string // of its profile
	bridged         int      // how many addresses the other plugin has given out
}

type container struct {
	ns       *testns.NS
	node     *node
	name     string // also its label "app"
	addrs    dual
	identity uint32 // in its own cluster
}

// nodes returns the nodes that have an agent.
func (w *topology) nodes() []*node {
	if slices.Contains(w.profile.Without, otherCluster) {
		return []*node{w.here, w.there}
	}
	return []*node{w.here, w.there, w.far}
}

// newMachines returns a topology with its links, and without agents or containers.
func newMachines(t *testing.T, mode value, hosts profile) *topology {
	var cgroups [3]*testns.Cgroup // made first, since they can be removed only after the agents have ended
	for i := range cgroups {
		cgroups[i] = testcluster.Test{TB: t}.NewCgroup()
	}
	w := &topology{
		mode: mode, network: hosts.network, profile: hosts, wire: newWire(mode), clients: map[*node]*container{}, announces: map[value]bool{},
	}
	w.Kit = testcluster.NewKitOf(t, binary)
	w.Patience = startLimit
	w.Settings = testcluster.BusyMachine + "tofqdns-proxy-response-max-delay: 5s\n" // a busy machine must not cause SERVFAIL
	w.here = w.addNode("here", "home", 1, cgroups[0])
	w.there = w.addNode("there", "home", 2, cgroups[1])
	w.far = w.addNode("far", "far", 3, cgroups[2])
	w.connectOutside()
	return w
}

func newTopology(t *testing.T, mode value, hosts profile) *topology {
	w := newMachines(t, mode, hosts)
	if mode == adopted {
		w.addBridge(w.here, w.there)
		w.addBridge(w.there, w.here)
	}
	for _, n := range w.nodes() {
		w.prepareHost(n)
	}

	w.start(w.here, "--cluster-name=home", "--cluster-pool-ipv4-cidr=10.8.0.0/16", "--cluster-pool-ipv6-cidr=fd00:8::/48")
	w.start(w.there, w.Invitation(w.here.Machine)...)
	if slices.Contains(w.nodes(), w.far) {
		w.start(w.far, "--cluster-name=far", "--cluster-pool-ipv4-cidr=10.9.0.0/16", "--cluster-pool-ipv6-cidr=fd00:9::/48")
		w.Varve(w.far.Machine, strings.Fields(w.Varve(w.here.Machine, "clustermesh", "invite"))[1:]...)
	}
	w.server = w.addContainer(w.here, "server")
	for _, n := range w.nodes() {
		w.clients[n] = w.addContainer(n, "client-"+n.Name)
		n.flows = followFlows(t, n)
	}
	w.routeAddrs(w.here, w.server.addrs)
	if mode == native && w.isRouted() {
		for n, c := range w.clients {
			for _, r := range c.ranges() {
				w.routeToNode(n, r)
			}
		}
	}
	if w.hasTun() {
		w.routeOverTun(w.server.addrs, w.here)
	}
	w.awaitConnections()
	if hosts.Source != "" {
		w.changeHosts()
	}
	w.wire.watch(w)
	return w
}

func (w *topology) addNode(name, cluster string, number int, cgroup *testns.Cgroup) *node {
	m := w.AddMachine(name)
	return &node{Machine: m, number: number, cluster: cluster, addrs: onSwitch(number), tunAddrs: onTun(number), cgroup: cgroup}
}

// modeFlags returns the settings that put an agent into the topology's mode.
func (w *topology) modeFlags(n *node) []string {
	switch w.mode {
	case native:
		return []string{"--routing-mode=native", fmt.Sprint("--auto-direct-node-routes=", !w.isRouted())}
	case masquerade:
		return []string{"--enable-bpf-masquerade"}
	case sockmap:
		return []string{"--sockops-enable"}
	case ipsec:
		keys := filepath.Join(n.Dir, "keys")
		w.Must(os.WriteFile(keys, []byte("1 rfc4106(gcm(aes)) "+strings.Repeat("5a", 20)+" 128\n"), 0o600))
		return []string{"--enable-ipsec", "--enable-encryption-strict-mode", "--ipsec-key-file", keys}
	case ipsecNodes:
		return []string{"--enable-ipsec", "--enable-encryption-strict-mode", "--encrypt-node", "--ipsec-key-source=certificates"}
	case ipvlan:
		return []string{
			"--datapath-mode=ipvlan", "--ipvlan-master-device=eth0", "--routing-mode=native", "--enable-bpf-masquerade", "--dns-proxy=off",
			"--ipv4-native-routing-cidr=10.8.0.0/15", "--ipv6-native-routing-cidr=fd00:8::/31",
		}
	}
	return nil
}

// start starts the agent of a node, in the node's cgroup.
func (w *topology) start(n *node, flags ...string) {
	flags = append(append(flags, n.flags...), "--node-labels", "name="+n.Name)
	if w.network == twoRouters {
		flags = append(flags, "--node-ip", n.addrs[0].String(), "--node-ip", n.addrs[1].String())
	}
	w.Must(n.Start(append(flags, w.modeFlags(n)...)...))
	w.Must(os.WriteFile(filepath.Join(n.cgroup.Path(), "cgroup.procs"), []byte(strconv.Itoa(n.Agent.PID())), 0))
	w.Ready(n.Machine)
	w.Logf("the agent of %s is ready", n.Name)
}

func (w *topology) addContainer(n *node, name string) *container {
	return w.addContainerAt(n, name, dual{})
}

// addContainerAt adds a container with these addresses. If they are zero, it gets free ones.
func (w *topology) addContainerAt(n *node, name string, addrs dual) *container {
	c := &container{ns: w.namespace(name), node: n, name: name}
	request := &varvev1.AddEndpointRequest{Name: name, Labels: map[string]string{"app": name}, Netns: c.ns.Path()}
	if w.mode == adopted && n != w.far {
		if addrs == (dual{}) {
			n.bridged++
			addrs = onBridge(n, 1+n.bridged)
		}
		w.plugIntoBridge(n, c.ns, name, addrs)
		request.Adopt, request.Routed = true, true
	} else if addrs != (dual{}) {
		request.Addresses = []string{addrs[0].String(), addrs[1].String()}
	}
	added, err := n.Client.Endpoints.Add(w.Context(), connect.NewRequest(request))
	w.Must(err)
	c.addrs[0], c.identity = netip.MustParseAddr(added.Msg.Endpoint.Ipv4), added.Msg.Endpoint.Identity
	if !slices.Contains(w.profile.of(n).Without, ipv6) {
		c.addrs[1] = netip.MustParseAddr(added.Msg.Endpoint.Ipv6)
	}
	if w.mode == sockmap { // by default, programs in Go get no data from socket to socket
		w.Varve(n.Machine, "endpoint", "config", name, "SockOps=Always")
	}
	return c
}

// awaitConnections waits until the nodes know each other, and the proxies run.
func (w *topology) awaitConnections() {
	for _, a := range w.server.addrs {
		if !a.IsValid() {
			continue
		}
		echo, err := w.server.ns.EchoTCP(netip.AddrPortFrom(a, 7))
		w.Must(err)
		for n, c := range w.clients {
			if n != w.far || w.mode != adopted {
				w.Eventually(c.name+" to the server", func(context.Context) error { return c.ns.ExchangeTCP(echo.Addr(), time.Second) })
			}
		}
		w.Must(echo.Close())
	}
	for _, n := range w.nodes() {
		w.Eventually("the proxy of "+n.Name, func(ctx context.Context) error {
			if w.mode == ipvlan {
				return nil
			}
			_, err := n.Varve(ctx, "http", "log")
			return err
		})
	}
}

// settle waits until everything that a node has appended is in force on all nodes of its cluster.
func (w *topology) settle(ctx context.Context, changed *node) error {
	newest, err := changed.Status(ctx)
	if err != nil {
		return err
	}
	for _, n := range w.nodes() {
		if n.cluster != changed.cluster {
			continue
		}
		err = errors.Join(err, testwait.Poll(ctx, func(context.Context) error {
			s, err := n.Status(ctx)
			if err == nil && s.AppliedRevision < newest.Revision {
				err = fmt.Errorf("%s has revision %d in force, want %d", n.Name, s.AppliedRevision, newest.Revision)
			}
			return err
		}))
	}
	return err
}
