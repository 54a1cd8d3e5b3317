//go:build linux

package doctor

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	// ciliumIPsec has the forms of Cilium 1.19.4. allocspi makes a state also on a kernel without ESP.
	ciliumIPsec = `to="src 10.244.1.103 dst 10.244.2.9 proto esp"; from="src 10.244.2.9 dst 10.244.1.103 proto esp"
		ip xfrm state allocspi $to mode tunnel mark 0x1a2b3e00 mask 0xffffff00 reqid 1 min 3 max 3
		ip xfrm state allocspi $from mode tunnel mark 0x1a2b0d00 mask 0xffff0f00 reqid 1 min 4 max 4
		ip xfrm policy add src 10.244.1.0/24 dst 10.244.2.0/24 dir out mark 0x1a2b3e00 mask 0xffffff00 tmpl $to spi 3 reqid 1 mode tunnel
		ip xfrm policy add src 0.0.0.0/0 dst 0.0.0.0/0 dir in tmpl proto esp mode tunnel level use
		ip xfrm policy add src 0.0.0.0/0 dst 0.0.0.0/0 dir fwd priority 2975 tmpl proto esp mode tunnel level use
		for all in 0.0.0.0/0 ::/0; do ip xfrm policy add src $all dst $all dir out mark 0xe00 mask 0xf00 action block priority 100; done
		for f in -4 -6; do ip $f rule add pref 1 fwmark 0xd00/0xf00 lookup 200; ip $f rule add pref 10 fwmark 0xb00/0xf00 lookup 2005; done
		ip route add local 10.244.1.0/24 dev eth0 table 200 proto kernel
`
	// otherVPN has the same reqid and routing table as Cilium.
	otherVPN = `peer="src 192.0.2.2 dst 192.0.2.9 proto esp"
		ip xfrm state allocspi $peer mode tunnel reqid 1 min 300 max 300 >/dev/null
		ip xfrm state allocspi $peer mode tunnel mark 0x2a reqid 2 min 301 max 301 >/dev/null
		ip xfrm policy add src 172.16.0.0/24 dst 172.17.0.0/24 dir out mark 0x2a tmpl $peer reqid 2 mode tunnel
		ip xfrm policy add src 172.17.0.0/24 dst 172.16.0.0/24 dir in tmpl $peer reqid 1 mode tunnel
		ip rule add pref 200 from 172.16.0.0/24 lookup 200; ip route add 172.17.0.0/24 via 192.0.2.9 table 200
`
	listIPsec = "ip xfrm state | grep -v lastused; ip xfrm policy; ip rule; ip -6 rule; ip route show table 200 | grep -v ^local"
)

func TestCommandsRemoveOnlyCiliumsIPsec(t *testing.T) {
	t.Parallel()
	m := newMachine(t, "ciliumipsec")
	before := m.output(otherVPN + listIPsec)
	m.sh(ciliumHost + ciliumIPsec)
	m.wantRemoved(besideConfig(t), "Cilium has left: routing rules, IPsec states and policies, ")
	if diff := cmp.Diff(before, m.output(listIPsec)); diff != "" {
		t.Errorf("the machine differs from one that never had Cilium (-want +got):\n%s", diff)
	}
}

func TestCommandsFreeCiliumsMaps(t *testing.T) {
	t.Parallel()
	const globals = "/sys/fs/bpf/tc/globals/"
	m := newMachine(t, "ciliummaps")
	m.sh(ciliumHost)
	c := besideConfig(t)
	c.root = writeFiles(t, files{globals + "cilium_ct4_global": "", globals + "other": "", "/sys/fs/bpf/cilium/endpoints": ""})
	_, err := m.otherNetworks(c)
	if err == nil {
		t.Fatal("the check passes")
	}
	m.runCommands(errors.New(strings.ReplaceAll(err.Error(), "/sys/fs/bpf", c.root+"/sys/fs/bpf")))
	for name, stays := range map[string]bool{globals + "cilium_ct4_global": false, globals + "other": true, "/sys/fs/bpf/cilium": false} {
		if _, err := os.Stat(c.root + name); (err == nil) != stays {
			t.Errorf("%s: %v; want it to stay: %t", name, err, stays)
		}
	}
}

func TestCiliumRenamesTheConfiguration(t *testing.T) {
	t.Parallel()
	const renamed, own = "/05-varve.conflist.cilium_bak", "/05-varve.conflist"
	check := func(have files) []Finding {
		c := Config{Running: true, CNI: &CNI{ConfDir: writeFiles(t, have), BinDir: t.TempDir(), Chained: true}}
		found, err := c.checkCNI()
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	const cilium = `{"plugins": [{"type": "cilium-cni"}]}`
	expect(t, "Cilium is exclusive", check(files{renamed: "", "/05-cilium.conflist": cilium}), "Cilium renames varve's configuration")
	expect(t, "Cilium was exclusive", check(files{renamed: "", own: "", "/04-varve.conflist": "", "/05-cilium.conflist": cilium}))
}

func TestPassiveNodeSaysSo(t *testing.T) {
	t.Parallel()
	c := besideConfig(t)
	c.CNI = &CNI{ConfDir: t.TempDir(), Chained: true, Passive: true}
	text, err := newMachine(t, "passive").otherNetworks(c)
	if err != nil || !strings.Contains(text, "varve is passive") {
		t.Errorf("got %q, %v; want it to say that varve is passive", text, err)
	}
}
