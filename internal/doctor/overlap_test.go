//go:build linux

package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

// fakeCluster is an orchestrator with two nodes.
type fakeCluster struct {
	hostPods []string
	err      error
}

func (f fakeCluster) PodCIDRs(context.Context) ([]netip.Prefix, error) {
	return cidrs("10.244.0.0/24", "10.244.1.0/24"), f.err
}

func (f fakeCluster) HostPods(context.Context, string) ([]string, error) { return f.hostPods, f.err }

func cidrs(texts ...string) (all []netip.Prefix) {
	for _, text := range texts {
		all = append(all, netip.MustParsePrefix(text))
	}
	return all
}

func (m machine) refusal(c Config) error {
	c.FirstStart = true
	return m.ns.Do(func() error { return Refusal(m.Context(), c) })
}

// runCommands runs the commands at the end of an error, as a script would find them.
func (m machine) runCommands(err error) {
	m.Helper()
	_, commands, _ := strings.Cut(err.Error(), "\n    ")
	m.sh(commands)
}

func TestRefusal(t *testing.T) {
	t.Parallel()
	const (
		flannelConf = `{"plugins": [{"type": "flannel"}]}`
		otherNode   = "ip route add 10.244.1.0/24 via 192.0.2.7"
		newPool     = "ipam.operator.clusterPoolIPv4PodCIDRList={10.245.0.0/16}"
	)
	pool := Config{Ranges: cidrs("10.244.0.0/16", "fd00:10:244::/48"), TunnelPort: 8472}
	native, ofKubernetes := pool, pool
	native.Native = true
	ofKubernetes.Kubernetes, ofKubernetes.Cluster = true, fakeCluster{}
	podCIDRs, brokenAPI := ofKubernetes, ofKubernetes
	podCIDRs.PodRanges, podCIDRs.Ranges = true, cidrs("10.244.0.0/24")
	brokenAPI.Cluster = fakeCluster{err: errors.New("no answer")}
	for i, tt := range []struct {
		name              string
		config            Config
		script, conf, env string
		chained           bool
		want              []string // nil: the node starts
		commandsHelp      bool
	}{
		{name: "aggregates", config: pool, script: `ip route add 10.0.0.0/8 via 192.0.2.1; ip route add 10.244.0.0/16 via 192.0.2.1
			ip route add 10.192.0.0/10 dev eth0; ip route add blackhole 10.244.0.0/24; ip route add unreachable fc00::/7`},
		{name: "native routing", config: native, script: otherNode},
		{name: "learnt by BGP", config: pool, script: otherNode + " proto bgp metric 20"},
		{name: "varve's direct route", config: pool, script: otherNode + " proto 118"},
		{name: "a lost state directory", config: pool, script: `ip address add 10.244.0.1/32 dev lo
			ip route add unreachable 10.244.0.0/24 metric 2147483647 proto static`},
		{name: "only the configuration of a replaced network", config: podCIDRs, conf: flannelConf, env: "FLANNEL_NETWORK=10.244.0.0/16"},
		{name: "a port outside Kubernetes", config: pool, script: "ip link add flannel.1 up type vxlan id 1 dstport 8472"},
		{name: "chained behind other CIDRs", config: ofKubernetes, chained: true, conf: `{"ipam": {"subnet": "10.99.0.0/24"}}`},

		{name: "a route", config: pool, script: otherNode, want: []string{"10.244.1.0/24 via 192.0.2.7", newPool}, commandsHelp: true},
		{
			name: "the machine's own LAN", config: pool, script: "ip address add 10.244.9.2/15 dev eth0",
			want: []string{"address 10.244.9.2 of eth0", "--cluster-pool-ipv4-cidr=10.246.0.0/16"},
		},
		{
			name: "IPv6", config: pool, script: "ip link add cni0 up type bridge; ip address add fd00:10:244::1/64 dev cni0 nodad",
			want: []string{"clusterPoolIPv6PodCIDRList={fd00:10:245::/48}"}, commandsHelp: true,
		},
		{
			name: "flannel with VXLAN", config: podCIDRs, conf: flannelConf, script: flannelVXLAN,
			want: []string{"overlaps flannel", "ipam.mode=cluster-pool," + newPool, "tunnelPort=8473"},
		},
		{
			name: "host-gw on a node without pods", config: podCIDRs, conf: flannelConf,
			script: "t=iptables-nft\n" + flannelChains + otherNode, want: []string{"overlaps flannel"}, commandsHelp: true,
		},
		{
			name: "a block of Calico", config: native, script: "ip route add blackhole 10.244.3.0/26 proto 80",
			want: []string{"overlaps Calico"}, commandsHelp: true,
		},
		{
			name: "chained behind host-local", config: pool, chained: true,
			conf: `{"plugins": [{"ipam": {"ranges": [[{"subnet": "10.244.7.0/24"}]]}}]}`, want: []string{"10.244.7.0/24 in /", newPool},
		},
		{name: "chained behind flannel", config: ofKubernetes, chained: true, conf: flannelConf, want: []string{"a podCIDR", newPool}},
		{name: "subnet.env", config: pool, chained: true, conf: flannelConf, env: "FLANNEL_NETWORK=10.244.0.0/15", want: []string{"10.246."}},
		{name: "no API server", config: brokenAPI, conf: flannelConf, want: []string{"cannot look", "no answer"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			m := newMachine(t, fmt.Sprint("refusal", i))
			m.sh(tt.script)
			all := files{flannelEnvironment: tt.env, "/sys/module/nf_tables/uevent": ""}
			if tt.conf != "" {
				all["/net.d/10-other.conflist"] = tt.conf
			}
			c := tt.config
			c.root = writeFiles(t, all)
			c.CNI = &CNI{ConfDir: c.root + "/net.d", Chained: tt.chained}
			err := m.refusal(c)
			if (err != nil) != (tt.want != nil) {
				t.Fatalf("got the error %v, want one with %q", err, tt.want)
			}
			for _, want := range tt.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("the error lacks %q: %v", want, err)
				}
			}
			if tt.commandsHelp {
				m.runCommands(err)
				if again := m.refusal(c); again != nil {
					t.Errorf("%v\nafter these commands: %v", err, again)
				}
			}
		})
	}
}

func TestDoctorNamesEachCommandOnce(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "once")
	m.sh("t=iptables-legacy\n" + flannelChains + flannelVXLAN)
	found := m.run(func() ([]Finding, error) {
		return Run(t.Context(), Config{FirstStart: true, Ranges: cidrs("10.244.0.0/16")}).Findings, nil
	})
	m.runCommands(errorOf(found))
	m.sh("! ip link show cni0")
}
