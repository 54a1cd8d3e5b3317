//go:build linux

package doctor

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/doctor/othernet"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// Scripts that make what the networks have. $t is a command of iptables.
const (
	flannelChains = `$t-restore -w -n <<END
*nat
:FLANNEL-POSTRTG -
-A POSTROUTING -m comment --comment "flanneld masq" -j FLANNEL-POSTRTG
-A FLANNEL-POSTRTG -s 10.244.0.0/24 -d 10.244.0.0/16 -j RETURN
-A FLANNEL-POSTRTG -s 10.244.0.0/16 ! -d 224.0.0.0/4 -j MASQUERADE --random-fully
COMMIT
*filter
:FLANNEL-FWD -
-A FORWARD -m comment --comment "flanneld forward" -j FLANNEL-FWD
-A FLANNEL-FWD -s 10.244.0.0/16 -j ACCEPT
COMMIT
END
`
	flannelVXLAN = `ip link add flannel.1 up type vxlan id 1 dstport 8472; ip address add 10.244.0.0/32 dev flannel.1
		ip route add 10.244.1.0/24 via 10.244.1.0 dev flannel.1 onlink
		ip link add cni0 up type bridge; ip address add 10.244.0.1/24 dev cni0
`
	calicoChains = `$t-restore -w -n <<END
*filter
:cali-FORWARD -
:cali-from-wl-dispatch -
-A FORWARD -m comment --comment "cali:a" -j cali-FORWARD
-A FORWARD -m comment --comment "cali:b" -m comment --comment "two words" -m mark --mark 0x10000/0x10000 -j ACCEPT
-A cali-FORWARD -i cali+ -j cali-from-wl-dispatch
-A cali-from-wl-dispatch -j DROP
COMMIT
END
`
	ciliumChains = `$t-restore -w -n <<END
*nat
:CILIUM_POST_nat -
:CILIUM_PRE_nat -
-A PREROUTING -m comment --comment "cilium-feeder: CILIUM_PRE_nat" -j CILIUM_PRE_nat
-A POSTROUTING -o eth0 -j CILIUM_POST_nat
-A CILIUM_POST_nat -s 10.0.1.0/24 -j MASQUERADE
COMMIT
END
`
	// The container with the first address runs. The third one is varve's.
	hostPorts = `$t-restore -w -n <<END
*nat
:CNI-HOSTPORT-DNAT -
:CNI-DN-runs -
:CNI-DN-gone -
:CNI-DN-own -
-A CNI-HOSTPORT-DNAT -p tcp -m comment --comment "dnat name: \"cbr0\" id: \"1\"" -m multiport --dports 81 -j CNI-DN-runs
-A CNI-HOSTPORT-DNAT -p tcp -m comment --comment "dnat name: \"cbr0\" id: \"2\"" -m multiport --dports 82 -j CNI-DN-gone
-A CNI-HOSTPORT-DNAT -p tcp -m comment --comment "dnat name: \"varve\" id: \"3\"" -m multiport --dports 83 -j CNI-DN-own
-A CNI-DN-runs -p tcp --dport 81 -j DNAT --to-destination 10.244.0.2:80
-A CNI-DN-gone -p tcp --dport 82 -j DNAT --to-destination 10.244.0.3:80
-A CNI-DN-own -p tcp --dport 83 -j DNAT --to-destination 10.245.0.2:80
COMMIT
END
`
	// otherPrograms has rules and routes that must stay.
	otherPrograms = `$t -w -t nat -N KUBE-SERVICES; $t -w -t nat -A POSTROUTING -j KUBE-SERVICES; $t -w -A FORWARD -i eth0 -j ACCEPT
		ip route add 198.51.100.0/24 via 192.0.2.1; ip route add 203.0.113.0/24 via 192.0.2.1 proto bird
`
	listAll = `$t -w -S; $t -w -t nat -S; ip -br link | cut -d' ' -f1; ip route | sed 's/ linkdown//'; ip rule; ip -6 rule; nft list tables`
)

func besideConfig(t *testing.T) Config {
	return Config{
		Ranges: cidrs("10.245.0.0/24", "fd00:10:245::/64"), root: writeFiles(t, files{"/sys/module/nf_tables/uevent": ""}),
		Containers: func(context.Context) (map[netip.Addr]string, error) {
			return map[netip.Addr]string{netip.MustParseAddr("10.244.0.2"): "veth1"}, nil
		},
	}
}

// otherNetworks returns the text of a check that passes, or its error.
func (m machine) otherNetworks(c Config) (string, error) {
	m.Helper()
	var beside []string
	found := m.run(func() (found []Finding, err error) {
		found, beside, err = c.otherNetworks(m.Context(), new(othernet.Surveyor))
		return found, err
	})
	return strings.Join(beside, "; "), errorOf(found)
}

// wantRemoved wants the check to fail with a text, runs its commands, and wants it to pass.
func (m machine) wantRemoved(c Config, want string) {
	m.Helper()
	_, err := m.otherNetworks(c)
	if err == nil || !strings.Contains(err.Error(), want) {
		m.Fatalf("got the error %v, want %q", err, want)
	}
	m.Log(err)
	m.runCommands(err)
	if text, err := m.otherNetworks(c); err != nil || text != "" {
		m.Fatalf("after these commands: %q, %v", text, err)
	}
}

func (m machine) output(script string) string {
	m.Helper()
	out, err := m.ns.Output(m.Context(), "sh", "-ec", script)
	if err != nil {
		m.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func TestCommandsRemoveANetworkAndNothingElse(t *testing.T) {
	t.Parallel()
	for i, tt := range []struct{ name, script, want string }{
		{"flannel", flannelChains + flannelVXLAN, "flannel has left: interface flannel.1, interface cni0, chain FLANNEL-POSTRTG,"},
		{"host-gw", flannelChains + "ip route add 10.244.1.0/24 via 192.0.2.7", "flannel has left: routes, chain"},
		{"Calico", calicoChains + `ip link add vxlan.calico up type vxlan id 4096 dstport 4789; nft add table ip calico
			ip route add blackhole 192.168.1.0/26 proto bird; ip route add 192.168.2.0/26 via 192.0.2.7 proto bird
			ip route add 192.168.3.0/26 via 192.0.2.8 proto 80`, "Calico has left: routes, interface vxlan.calico, "},
		{"Cilium", ciliumChains + `ip link add cilium_host up type veth peer name cilium_net; ip link add cilium_vxlan type vxlan external
			for f in -4 -6; do
				ip $f rule add pref 9 fwmark 0x200/0xf00 lookup 2004; ip $f rule add pref 10 fwmark 0xa00/0xf00 lookup 2005
			done`, "Cilium has left: routing rules, interface cilium_host, interface cilium_vxlan, chain CILIUM_POST_nat,"},
	} {
		for _, tool := range []string{"iptables-nft", "iptables-legacy"} {
			t.Run(tt.name+" "+tool, func(t *testing.T) {
				t.Parallel()
				m := newMachine(t, fmt.Sprint("left", i, tool))
				with := "t=" + tool + "\n"
				before := m.output(with + otherPrograms + listAll)
				m.sh(with + tt.script)
				m.wantRemoved(besideConfig(t), tt.want)
				if diff := cmp.Diff(before, m.output(with+listAll)); diff != "" {
					t.Errorf("the machine differs from one that never had the network (-want +got):\n%s", diff)
				}
			})
		}
	}
}

func TestStaleHostPorts(t *testing.T) {
	t.Parallel()
	for _, tool := range []string{"iptables-nft", "iptables-legacy"} {
		m := newMachine(t, "hostports"+tool)
		m.sh("t=" + tool + "\n" + hostPorts)
		m.wantRemoved(besideConfig(t), "host ports in CNI-HOSTPORT-DNAT for 10.244.0.3, so")
		rules := m.output(tool + " -w -t nat -S")
		if strings.Contains(rules, "gone") || strings.Count(rules, "CNI-DN-") != 6 {
			t.Errorf("want the rules of two containers, got\n%s", rules)
		}
	}
}

func TestNetworkThatRunsPasses(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "runs")
	m.sh("t=iptables-nft\n" + flannelChains + flannelVXLAN)
	want := func(c Config, why string) {
		t.Helper()
		if text, err := m.otherNetworks(c); err != nil || text != "flannel runs beside varve ("+why+")" {
			t.Errorf("got %q, %v; want flannel to run: %s", text, err, why)
		}
	}
	c := besideConfig(t)
	c.CNI = &CNI{ConfDir: writeFiles(t, files{"/10-flannel.conflist": `{"plugins": [{"type": "flannel"}]}`}), Chained: true}
	want(c, "varve is chained behind it")

	c.CNI.Chained, c.Cluster = false, fakeCluster{hostPods: []string{"kube-proxy", "kube-flannel"}}
	want(c, "its pod is on this node")

	c.Cluster = fakeCluster{err: errors.New("no answer")}
	if err := m.ns.Do(func() error { _, err := c.checkOtherNetworks(t.Context()); return err }); err == nil {
		t.Error("the check does not say that it has not seen the pods")
	}

	c.Cluster = fakeCluster{}
	m.sh("ip link add pod master cni0 type veth")
	want(c, "1 container on this node")

	m.sh("ip link delete pod")
	daemon := filepath.Join(t.TempDir(), "flanneld")
	m.sh("d=" + daemon + `; ln -s $(command -v sh) $d; mkfifo $d.up $d.end
		$d -c 'echo >$0.up; read end <$0.end' $d >/dev/null 2>&1 &
		read up <$d.up`)
	defer m.sh("echo >" + daemon + ".end")
	want(c, "its daemon runs")

	c.Ranges = cidrs("10.244.5.0/24")
	if _, err := m.otherNetworks(c); err == nil || !strings.Contains(err.Error(), "flannel still runs") {
		t.Errorf("got %v, want a failure for varve's own CIDR", err)
	}
}

func TestChainsOfFlannel(t *testing.T) {
	t.Parallel()
	const (
		ipv6 = `$t -w -t nat -N FLANNEL-POSTRTG; $t -w -t nat -A POSTROUTING -j FLANNEL-POSTRTG
			$t -w -t nat -A FLANNEL-POSTRTG ! -s fd00:1::/56 -d fd00:10:244::/47 -j MASQUERADE`
		onlyForward = flannelChains + "$t -w -t nat -F FLANNEL-POSTRTG\n"
	)
	for i, tt := range []struct{ script, want string }{
		{"t=ip6tables-nft\n" + ipv6, "chain FLANNEL-POSTRTG of flannel covers varve's pod CIDR fd00:10:245::/64"},
		{"t=ip6tables-legacy\n" + ipv6, "chain FLANNEL-POSTRTG of flannel covers varve's pod CIDR fd00:10:245::/64"},
		{
			`nft 'table ip flannel-ipv4 { chain postrtg { type nat hook postrouting priority srcnat; ip saddr 10.245.0.0/16 masquerade; }; }'`,
			"table flannel-ipv4 of flannel covers varve's pod CIDR 10.245.0.0/24",
		},
		{"t=iptables-nft\n" + onlyForward, ""},
		{"t=iptables-legacy\n" + onlyForward, ""},
		{"t=iptables-nft\n" + onlyForward + "$t -w -P FORWARD DROP", "flannel has left: chain FLANNEL-FWD,"},
		{"t=iptables-legacy\n" + onlyForward + "$t -w -P FORWARD DROP", "flannel has left: chain FLANNEL-FWD,"},
		{"ip link add cni0 up type bridge; ip address add 10.88.0.1/16 dev cni0", ""},
	} {
		m := newMachine(t, fmt.Sprint("flannel", i))
		m.sh(tt.script)
		if tt.want != "" {
			m.wantRemoved(besideConfig(t), tt.want)
		} else if _, err := m.otherNetworks(besideConfig(t)); err != nil {
			t.Errorf("%s\nacts on no packet, but: %v", tt.script, err)
		}
	}
}

// The kernel gives a table of iptables-legacy only as a whole, and kube-proxy changes its own all the time.
func TestLargeLegacyTableIsNotReadEachTime(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "large")
	m.sh(`{ echo '*nat'; echo ':KUBE -'; seq -f '-A KUBE -p tcp --dport %g -j RETURN' 20000; echo COMMIT; } | iptables-legacy-restore -w`)
	c := besideConfig(t)
	look := func(surveyor *othernet.Surveyor) []Finding {
		return m.run(func() ([]Finding, error) {
			found, _, err := c.otherNetworks(t.Context(), surveyor)
			return found, err
		})
	}
	var running othernet.Surveyor
	expect(t, "at first", look(&running))
	m.sh("t=iptables-legacy\n" + flannelChains)
	expect(t, "soon after", look(&running))
	expect(t, "a new look", look(new(othernet.Surveyor)), "flannel has left")
}

func TestProgramsOfOtherNetworks(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "programs")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	load := func(name string, kind ebpf.ProgramType, hook ebpf.AttachType) *ebpf.Program {
		p, err := ebpf.NewProgram(&ebpf.ProgramSpec{
			Name: name, Type: kind, AttachType: hook, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 1), asm.Return()},
		})
		must(err)
		t.Cleanup(func() { must(p.Close()) })
		return p
	}
	c := besideConfig(t)
	mount := func(kind, dir string) string {
		must(os.MkdirAll(c.root+dir, 0o700))
		must(unix.Mount(kind, c.root+dir, kind, 0, ""))
		t.Cleanup(func() { must(unix.Unmount(c.root+dir, unix.MNT_DETACH)) })
		return c.root + dir
	}
	pins := mount("bpf", "/sys/fs/bpf") + "/cilium"
	must(os.Mkdir(pins, 0o700))
	group, err := os.MkdirTemp(mount("cgroup2", "/cgroup"), "hostcheck")
	must(err)
	t.Cleanup(func() { must(os.Remove(group)) })
	c.CgroupRoot = group

	const connect = ebpf.AttachCGroupInet4Connect
	balancer := load("cil_sock4_connect", ebpf.CGroupSockAddr, connect)
	sockets, err := link.AttachCgroup(link.CgroupOptions{Path: group, Attach: connect, Program: balancer})
	must(err)
	must(errors.Join(sockets.Pin(pins+"/sockets"), sockets.Close()))
	m.sh("tc qdisc add dev eth0 clsact")
	ofCilium, ofCalico := load("cil_from_netdev", ebpf.SchedCLS, 0), load("cali_tc_preamble", ebpf.SchedCLS, 0)
	must(m.ns.Do(func() error {
		nic, err := netlink.LinkByName("eth0")
		if err != nil {
			return err
		}
		tcx, err := link.AttachTCX(link.TCXOptions{Interface: nic.Attrs().Index, Attach: ebpf.AttachTCXIngress, Program: ofCilium})
		if err != nil {
			return err
		}
		at := netlink.FilterAttrs{LinkIndex: nic.Attrs().Index, Parent: netlink.HANDLE_MIN_EGRESS, Handle: 1, Protocol: unix.ETH_P_ALL}
		filter := &netlink.BpfFilter{FilterAttrs: at, Fd: ofCalico.FD(), Name: "cali_tc_preambl:[7]", DirectAction: true}
		return errors.Join(tcx.Pin(pins+"/nic"), tcx.Close(), netlink.FilterAdd(filter))
	}))

	_, err = m.otherNetworks(c)
	for _, want := range []string{"Calico has left: BPF programs at eth0", "Cilium has left: BPF programs at the cgroup, BPF programs at"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("got %v, want %q", err, want)
		}
	}
	m.runCommands(errors.New(strings.ReplaceAll(err.Error(), "/sys/fs/bpf", c.root+"/sys/fs/bpf")))
	testwait.Until(t, "the kernel releases the links", func(context.Context) error {
		_, err := m.otherNetworks(c)
		return err
	})
}
