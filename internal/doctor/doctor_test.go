//go:build linux

package doctor

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// expect compares findings, as "SEVERITY: PROBLEM", with a part of each.
func expect(t *testing.T, name string, found []Finding, want ...string) {
	t.Helper()
	if !slices.EqualFunc(found, want, func(f Finding, want string) bool {
		return strings.Contains(fmt.Sprintf("%s: %s", f.Severity, f.Problem), want) && f.Breaks != "" && f.Remedy != ""
	}) {
		t.Errorf("%s: found %q, want %q", name, found, want)
	}
}

type files = map[string]string

func writeFiles(t *testing.T, all files) (root string) {
	root = t.TempDir()
	for name, text := range all {
		if err := errors.Join(os.MkdirAll(filepath.Dir(root+name), 0o755), os.WriteFile(root+name, []byte(text), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestMachines(t *testing.T) {
	t.Parallel()
	const (
		options  = "CONFIG_VETH=m\nCONFIG_VXLAN=m\nCONFIG_NET_SCH_INGRESS=m\nCONFIG_NET_CLS_BPF=m\n"
		modules  = "net/veth.ko:\nnet/vxlan.ko.xz:\nnet/sch_ingress.ko:\nnet/cls_bpf.ko:\n"
		dep      = "/lib/modules/r/modules.dep"
		networkd = "/run/systemd/netif/state"
		manager  = "/run/NetworkManager/devices/2"
		udev     = `ENV{ID_NET_DRIVER}=="veth", ENV{NM_UNMANAGED}="1"`
		dhcp     = "/etc/systemd/network/80-dhcp.network"
	)
	good := files{
		"/proc/self/status": "CapEff:\t000001ffffffffff\n", "/proc/self/uid_map": "  0  0 4294967295\n", "/proc/filesystems": "nodev\tbpf\n",
		"/proc/self/mountinfo": "1 2 0:3 / /sys/fs/cgroup rw - cgroup2 none rw\n", "/proc/sys/kernel/osrelease": "r\n",
		"/boot/config-r": options, dep: modules, "/etc/NetworkManager/NetworkManager.conf": "",
	}
	for _, tt := range []struct {
		name   string
		config Config
		files  files
		want   []string
	}{
		{name: "good"},
		{name: "container", files: files{"/boot/config-r": "", dep: ""}},
		{"user", Config{}, files{"/proc/self/status": "CapEff:\t0000000000003000\n"}, []string{"fault: this process lacks CAP_SYS_ADMIN"}},
		{"rootless", Config{Running: true}, files{"/proc/self/uid_map": "0 1000 1\n"}, []string{"warning: this process is in a user namespace"}},
		{"old kernel", Config{LoadPrograms: func() error { return errors.New("lacks X") }}, nil, []string{"fault: lacks X"}},
		{name: "harmless lockdown", files: files{"/sys/kernel/security/lockdown": "none integrity [confidentiality]"}},
		{"lockdown", Config{SockOps: true}, files{"/sys/kernel/security/lockdown": "none integrity [confidentiality]"},
			[]string{"locked down", "no BTF"}},
		{"no bpffs", Config{}, files{"/proc/filesystems": "\text4\n"}, []string{"fault: the kernel has no bpffs"}},
		{"cgroup1", Config{FindCgroup: true}, files{"/proc/self/mountinfo": ""}, []string{"warning: no cgroup2"}},
		{"no ESP", Config{IPsec: true}, files{"/sys/module/xfrm_user/uevent": ""}, []string{"fault: the kernel is built without esp4"}},
		{"no vxlan", Config{}, files{dep: strings.Replace(modules, "vxlan", "x", 1)}, []string{"warning: the module vxlan is not installed"}},
		{"no qdisc", Config{}, files{dep: strings.Replace(modules, "cls_bpf", "x", 1)}, []string{"fault: the module cls_bpf"}},
		{name: "TCX", files: files{dep: strings.Replace(modules, "cls_bpf", "x", 1), "/boot/config-r": options + "CONFIG_NET_XGRESS=y\n"}},
		{"update", Config{}, files{dep: "", "/lib/modules/s/modules.dep": modules, "/sys/module/veth/uevent": ""},
			[]string{"sch_ingress is not loaded, and an update", "vxlan"}},
		{"hardened", Config{}, files{"/etc/modprobe.d/a.conf": "blacklist vxlan\ninstall veth /bin/false\n"},
			[]string{"/etc/modprobe.d/a.conf forbids the module veth"}},
		{"sealed", Config{Peers: true}, files{"/proc/sys/kernel/modules_disabled": "1\n"},
			[]string{"veth", "sch_ingress", "fault: the module vxlan"}},
		{name: "NetworkManager", files: files{manager: "", "/usr/lib/udev/rules.d/85-nm.rules": udev}},
		{"masked rule", Config{}, files{manager: "", "/usr/lib/udev/rules.d/85-nm.rules": udev, "/etc/udev/rules.d/85-nm.rules": ""},
			[]string{"NetworkManager"}},
		{name: "told", files: files{manager: "", "/etc/NetworkManager/conf.d/v.conf": "match-device=interface-name:vv*\nmanaged=0"}},
		{name: "cards", files: files{networkd: "", dhcp: "[Match]\nName=en* eth*\n"}},
		{name: "no kind", files: files{networkd: "", dhcp: "[Match]\nType=ether\nKind=!*\n"}},
		{name: "not running", files: files{dhcp: "[Match]\nName=*\n"}},
		{"Ethernet", Config{}, files{networkd: "", dhcp: "[Match]\n# all\nType=ether\n"}, []string{"applies " + dhcp}},
		{"but veth", Config{}, files{networkd: "", dhcp: "[Match]\nName=*\n", dhcp + ".d/a.conf": "[Match]\nDriver=!veth tun\n"},
			[]string{"applies " + dhcp}},
		{name: "unmanaged", files: files{
			networkd: "", dhcp: "[Match]\nName=*\n", "/lib/systemd/network/00-v.network": "[Match]\nName=vv* varve*\n[Link]\nUnmanaged=yes\n",
		}},
	} {
		all := maps.Clone(good)
		maps.Copy(all, tt.files)
		if all[dep] == "" {
			delete(all, dep)
		}
		c := tt.config
		c.root = writeFiles(t, all)
		c.BPFRoot = c.root
		var found []Finding
		for _, check := range []func() ([]Finding, error){
			c.checkPrivileges, c.checkKernel, c.checkModules, c.checkBPFFS, c.checkCgroup, c.checkManagers,
		} {
			more, err := check()
			found = append(found, more...)
			if err != nil {
				t.Errorf("%s: %v", tt.name, err)
			}
		}
		expect(t, tt.name, found, tt.want...)
	}
	expect(t, "1970", clockFindings(time.Unix(90, 0)), "fault: the clock is not set")
	expect(t, "later", clockFindings(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)))
}

func TestCNIFiles(t *testing.T) {
	t.Parallel()
	const calico = `{"plugins": [{"type": "calico"}]}`
	for _, tt := range []struct {
		exclusive  bool
		name, text string
		want       []string
	}{
		{true, "01-calico.conflist", calico, nil},
		{false, "10-calico.conflist", calico, nil},
		{false, "01-calico.conflist", calico, []string{"warning: runtimes read"}},
		{true, "00-multus.conf", `{"type": "multus", "delegates": [` + calico + `]}`, []string{"fault: Multus"}},
		{true, "00-multus.conflist",
			`{"plugins": [{"type": "multus", "delegates": [{"plugins": [{"type": "varve-cni"}, {"type": "portmap"}]}]}]}`, nil},
		{true, "00-multus.conf", `{"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/10-calico.conflist"}`,
			[]string{"fault: Multus"}},
		{true, "00-multus.conf", `{"type": "multus-shim", "clusterNetwork": "/host/etc/cni/net.d/05-varve.conflist"}`, nil},
		{true, "00-multus.conf", `{"type": "mul`, nil},
	} {
		dir := writeFiles(t, files{"/" + tt.name: tt.text})
		found, err := Config{Running: true, CNI: &CNI{ConfDir: dir, BinDir: dir, Exclusive: tt.exclusive}}.checkCNI()
		if expect(t, tt.text, found, tt.want...); err != nil {
			t.Error(err)
		}
	}
}

func TestFileSystems(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		flags   uintptr
		options string
		want    []string
	}{
		{0, "size=100m", nil},
		{0, "size=10m", []string{"has 10 MiB free"}},
		{0, "size=100m,nr_inodes=9", []string{"inodes"}},
		{unix.MS_RDONLY, "size=100m", []string{
			"/state is on a read-only", "/bpf is on a read-only", "/bin is on a read-only", "/net.d is on a read-only",
		}},
	} {
		dir := t.TempDir()
		if err := unix.Mount("tmpfs", dir, "tmpfs", tt.flags, tt.options); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
		c := Config{StateDir: dir + "/lib/state", BPFRoot: dir + "/bpf", CNI: &CNI{ConfDir: dir + "/net.d", BinDir: dir + "/bin"}}
		state, err1 := c.checkState()
		pins, err2 := c.checkBPFFS()
		cni, err3 := c.checkCNI()
		if expect(t, tt.options, slices.Concat(state, pins, cni), tt.want...); errors.Join(err1, err2, err3) != nil {
			t.Error(err1, err2, err3)
		}
	}
}

// machine is a network namespace with one card.
type machine struct {
	*testing.T
	ns *testns.NS
}

func newMachine(t *testing.T, name string) machine {
	ns, err := testns.New("hostcheck-" + name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ns.Close() })
	m := machine{t, ns}
	m.sh(`ip link set lo up; ip link add eth0 up type veth peer name far; ip link set far up
		ip address add 192.0.2.2/24 dev eth0; ip route add default via 192.0.2.1`)
	return m
}

func (m machine) sh(script string) {
	m.Helper()
	if out, err := m.ns.Output(m.Context(), "sh", "-ec", script); err != nil {
		m.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func (m machine) run(check func() ([]Finding, error)) (found []Finding) {
	m.Helper()
	if err := m.ns.Do(func() (err error) { found, err = check(); return err }); err != nil {
		m.Fatal(err)
	}
	return found
}

func TestPorts(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "ports")
	c := Config{
		ClusterAddress: ":4747", OptionalPort: true, TunnelPort: 8472, Listeners: map[string]string{"ui": "192.0.2.2:4747", "none": ""},
	}
	expect(t, "free", m.run(c.checkPorts))
	m.run(func() ([]Finding, error) {
		l, err1 := net.Listen("tcp", "127.0.0.1:4747")
		p, err2 := net.ListenPacket("udp", ":8472")
		t.Cleanup(func() { l.Close(); p.Close() })
		return nil, errors.Join(err1, err2)
	})
	expect(t, "alone", m.run(c.checkPorts), "warning: ", "uses UDP port 8472")
	c.Peers = true
	expect(t, "joins", m.run(c.checkPorts), "fault: ", "fault: ")
	c.Running, c.AgentPID, c.TunnelPort = true, os.Getpid(), 8473
	expect(t, "our own", m.run(c.checkPorts))
	m.sh("ip link add flannel.1 up type vxlan id 1 dstport 8473")
	expect(t, "flannel", m.run(c.checkPorts), "fault: the VXLAN device flannel.1")
	c.CNI = &CNI{Exclusive: true}
	expect(t, "replaced", m.run(c.checkPorts), "fault: the VXLAN device flannel.1")
	m.sh("ip link delete flannel.1; ip link add left type vxlan external dstport 8473")
	expect(t, "down, in external mode", m.run(c.checkPorts), "device left")
}

func TestRanges(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "ranges")
	c := Config{Ranges: []netip.Prefix{netip.MustParsePrefix("10.244.0.0/16")}}
	m.sh("ip route add 10.0.0.0/8 via 192.0.2.1; ip route add 0.0.0.0/1 dev eth0; " +
		"ip link add varve-x up type bridge; ip route add 10.244.1.0/24 dev varve-x")
	expect(t, "wide routes", m.run(c.checkRanges))
	m.sh("ip link add vvprobe5abb769f up type bridge; ip route add 10.244.0.0/32 dev vvprobe5abb769f")
	expect(t, "the interface for probes", m.run(c.checkRanges))
	m.sh("ip route add 10.244.7.0/24 via 192.0.2.7")
	expect(t, "tunnel", m.run(c.checkRanges), "warning: the route to 10.244.7.0/24 by eth0")
	c.Native = true
	expect(t, "native", m.run(c.checkRanges))
	c.Ranges[0] = netip.MustParsePrefix("192.0.2.0/25")
	expect(t, "the node's own network", m.run(c.checkRanges), "fault: the default gateway 192.0.2.1", "the route to 192.0.2.0/24")
}

func TestFirewalls(t *testing.T) {
	t.Parallel()
	nft := func(policy, rules, more string) string {
		return fmt.Sprintf(`nft 'table inet f { %s; chain input { type filter hook input priority 0; policy %s; %s; }; }'`, more, policy, rules)
	}
	const (
		usual = "ct state established,related accept; ct status dnat accept; iif lo accept; ip protocol icmp accept; tcp dport 22 accept"
		rules = `$t -P INPUT DROP; $t -A INPUT -i lo -j ACCEPT; $t -A INPUT -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT; $t -N user
			$t -A INPUT -m comment --comment "a -j ACCEPT" -j user; $t -A user -p udp -m multiport --dports 1,8000:9000 -j ACCEPT
			$t -A user -p tcp ! --dport 4000:5000 -j ACCEPT`
	)
	tcp, udp, proxy := "TCP port 4747", "UDP port 8472", "proxy"
	for i, tt := range []struct {
		script string
		want   []string
	}{
		{nft("drop", usual, "chain c { }"), []string{tcp, udp, proxy}},
		{nft("accept", "udp dport 8472 reject", "chain c { }"), []string{udp}},
		{
			nft("drop", "ct state vmap { established: accept, invalid: drop }; tcp dport { 22, 4747 } accept; "+
				"udp dport { 53, 8000-8471, 9000-9001 } accept", "chain c { }"), []string{udp},
		},
		{nft("accept", usual+`; iifname "eth0" goto zone; reject`, "chain zone { udp dport 8000-9000 accept; drop; }"), []string{tcp, proxy}},
		{nft("drop", `meta mark & 0xf00 == 0x200 accept comment "varve: its rule"`, "chain c { }"), []string{tcp, udp}},
		// These may be for the nodes.
		{nft("drop", "ip saddr 192.0.2.0/24 accept", "chain c { }"), nil},
		{nft("drop", "ip saddr . tcp dport { 192.0.2.1 . 4747 } accept; meta l4proto udp accept", "chain c { }"), nil},
		{nft("accept", "jump c; ip saddr 192.0.2.9 drop; meta l4proto tcp socket transparent 1 drop",
			"chain c { limit rate 1/second return; drop; }"), nil},
		{"t=iptables-nft; " + rules, []string{tcp, proxy}},
		{"t=iptables-legacy; " + rules, []string{tcp, proxy}},
		{
			"t=iptables-legacy; " + rules + `; $t -I INPUT -m mark --mark 0x200/0xf00 -m comment --comment "varve: its rule" -j ACCEPT`,
			[]string{tcp},
		},
	} {
		m := newMachine(t, fmt.Sprint("firewall", i))
		m.sh(tt.script)
		check := func() ([]Finding, error) {
			return Config{ClusterAddress: ":4747", TunnelPort: 8472, DNSProxy: true}.checkFirewall(t.Context())
		}
		found := m.run(check)
		expect(t, tt.script, found, tt.want...)
		for _, f := range found {
			m.sh(f.Remedy)
		}
		expect(t, "after the remedies for "+tt.script, m.run(check))
	}
}

func TestAFirewallWithoutItsCommandIsNotCalledGood(t *testing.T) {
	m := newMachine(t, "nocommand")
	m.sh("iptables-legacy -P INPUT DROP")
	t.Setenv("PATH", "")
	var err error
	m.run(func() ([]Finding, error) {
		_, err = Config{ClusterAddress: ":4747"}.checkFirewall(t.Context())
		return nil, nil
	})
	if !errors.Is(err, exec.ErrNotFound) {
		t.Errorf("got %v, want that the command is missing", err)
	}
}
