package main

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strings"
)

// A path connects two namespaces, a and b, in one way. Each path has its own namespaces.
type path struct {
	name      string // part of its namespaces' names: NAME-n (the node), NAME-m (another machine), NAME-a, NAME-b
	label     string // row in the report
	to        string // b's address
	toOutside string // b's address for other machines, if it is different
	client    string // namespace of the client that takes turns; empty: a
	agent     int    // process id of the agent, if there is one
	cgroup    string // cgroup of a's processes, if it matters
	only      string // measure only this mode; empty: all
	chosen    string // label of the way whose settings the agent has
	setup     func(ctx context.Context, pt *path) (func() error, error)
}

const (
	addrA       = "10.1.0.1"
	addrB       = "10.1.0.2"
	addrOutside = "192.0.2.2" // the other node's address in betweenNodes
)

func (pt *path) node() string  { return "vbench-" + pt.name + "-n" }
func (pt *path) a() string     { return "vbench-" + pt.name + "-a" }
func (pt *path) b() string     { return "vbench-" + pt.name + "-b" }
func (pt *path) other() string { return "vbench-" + pt.name + "-m" }

// shell runs a script of ip(8) and its like, with $N, $M, $A and $B for the namespaces.
func (pt *path) shell(ctx context.Context, script string) error {
	cmd := exec.CommandContext(ctx, "bash", "-euc", script)
	cmd.Env = append(cmd.Environ(), "N="+pt.node(), "M="+pt.other(), "A="+pt.a(), "B="+pt.b())
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w: %s", pt.label, err, out.String())
	}
	return nil
}

func (pt *path) namespaces(ctx context.Context) error {
	return pt.shell(ctx, `for n in $N $M $A $B; do ip netns del $n 2>/dev/null || true; ip netns add $n; ip -n $n link set lo up; done`)
}

func (pt *path) remove() {
	// An error means that a namespace did not exist.
	_ = pt.shell(context.Background(), `for n in $A $B $N $M; do ip netns del $n 2>/dev/null || true; done`)
}

// joined connects both ends with one veth pair.
const joined = `
ip -n $A link add eth0 type veth peer name eth0 netns $B
for n in $A $B; do ip -n $n link set eth0 up; done
ip -n $A addr add ` + addrA + `/24 dev eth0; ip -n $B addr add ` + addrB + `/24 dev eth0
`

// routedPod defines the shell function pod. It connects a namespace to the node with a veth pair, an address, and a
// link-local gateway, as Calico and Cilium do.
const routedPod = `
pod() {
  ip -n $N link add $2 type veth peer name eth0 netns $1
  ip -n $N link set $2 up; ip -n $1 link set eth0 up
  ip -n $1 addr add $3/32 dev eth0
  h=$(ip netns exec $N cat /sys/class/net/$2/address); m=$(ip netns exec $1 cat /sys/class/net/eth0/address)
  ip -n $1 neigh replace 169.254.1.1 lladdr $h dev eth0 nud permanent
  ip -n $1 route add 169.254.1.1 dev eth0 scope link
  ip -n $1 route add default via 169.254.1.1 dev eth0
  ip -n $N route add $3/32 dev $2
  ip -n $N neigh replace $3 lladdr $m dev $2 nud permanent
}
`

// routed connects both ends with pod.
const routed = routedPod + `
pod $A va ` + addrA + `; pod $B vb ` + addrB + `
`

const forward = "\nip netns exec $N sysctl -qw net.ipv4.ip_forward=1\n"

func script(text string) func(context.Context, *path) (func() error, error) {
	return func(ctx context.Context, pt *path) (func() error, error) {
		return func() error { return nil }, pt.shell(ctx, text)
	}
}

// firewall returns a set-up function that connects both ends and loads firewall rules on the node.
func firewall(tool, rules string, before string) func(context.Context, *path) (func() error, error) {
	return func(ctx context.Context, pt *path) (func() error, error) {
		if err := pt.shell(ctx, routed+forward+before); err != nil {
			return nil, err
		}
		cmd := exec.CommandContext(ctx, "ip", append([]string{"netns", "exec", pt.node()}, strings.Fields(tool)...)...)
		cmd.Stdin = strings.NewReader(rules)
		if out, err := cmd.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("%s: %w: %.2000s", pt.label, err, out)
		}
		return func() error { return nil }, nil
	}
}

// paths returns the paths in the order of the report. The others are compared with the first.
func (p *plan) paths() []*path {
	return []*path{
		{name: "veth", label: "veth pair", to: addrB, setup: script(joined)},
		{name: "peer", label: "redirect_peer alone", to: addrB, setup: redirectPeer},
		{name: "varve", label: "varve", setup: p.varvePath()},
		{name: "big", label: "varve, BIG TCP", only: "stream", setup: p.varvePath("--enable-ipv4-big-tcp", "--enable-ipv6-big-tcp")},
		{name: "route", label: "IP forwarding", to: addrB, setup: script(routed + forward)},
		{name: "bridge", label: "bridge", to: addrB, setup: script(`
ip -n $N link add br0 type bridge; ip -n $N link set br0 up
pod() { ip -n $N link add $2 type veth peer name eth0 netns $1; ip -n $N link set $2 master br0 up; ip -n $1 link set eth0 up; ip -n $1 addr add $3/24 dev eth0; }
pod $A va ` + addrA + `; pod $B vb ` + addrB)},
		{name: "ipt", label: likeIptables, to: addrB, setup: firewall("iptables-legacy-restore", iptablesRules(services), ipsetScript())},
		{name: "nft", label: likeNftables, to: addrB, setup: firewall("nft -f -", nftablesRules(services), "")},
	}
}

// services is the number of services in the rules of iptables and nftables.
const services = 1000
