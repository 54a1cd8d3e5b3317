package settings

import (
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// sysctls returns all readable settings of the host's network.
func (h host) sysctls() map[string]string {
	all := map[string]string{}
	h.kit.Must(h.NS.Do(func() error {
		return filepath.WalkDir("/proc/sys/net", func(file string, _ fs.DirEntry, err error) error {
			if value, unreadable := os.ReadFile(file); unreadable == nil {
				all[strings.ReplaceAll(strings.TrimPrefix(file, "/proc/sys/"), "/", ".")] = string(value)
			}
			return err
		})
	}))
	delete(all, "net.netfilter.nf_conntrack_count") // not a setting
	return all
}

// listedSysctls returns the names in the first column of the manual's table.
func listedSysctls(t *testing.T) (patterns []string) {
	page, err := os.ReadFile("../../docs/networking/host-changes.md")
	must(t, err)
	_, section, _ := strings.Cut(string(page), "\n## Sysctls\n")
	section, _, _ = strings.Cut(section, "\n## ")
	for _, cell := range regexp.MustCompile(`(?m)^\|[^|]*`).FindAllString(section, -1) {
		patterns = append(patterns, regexp.MustCompile(`net\.[\w.*]+`).FindAllString(cell, -1)...)
	}
	return patterns
}

// The manual lists exactly the sysctls that the agent changes, and the agent keeps them and its rules in force.
func TestChangesOfTheHost(t *testing.T) {
	t.Parallel()
	h, other := newHosts(t)
	h.sh("sysctl -qw net.ipv4.conf.all.rp_filter=1")
	h.sh("ip rule add pref 10 fwmark 0x200/0xf00 lookup 2004") // as a release has left it
	before := h.sysctls()
	must(t, h.start())
	other.join(h)
	h.await("ip rule | grep 'lookup 2006'")

	listed, used := listedSysctls(t), map[string]bool{}
	for name, now := range h.sysctls() {
		if was, existed := before[name]; !existed || was == now {
			continue
		}
		i := slices.IndexFunc(listed, func(pattern string) bool { ok, _ := path.Match(pattern, name); return ok })
		if i < 0 {
			t.Errorf("the agent has set %s to %q, which docs/networking/host-changes.md does not list", name, now)
			continue
		}
		used[listed[i]] = true
	}
	for _, pattern := range listed {
		if !used[pattern] {
			t.Errorf("docs/networking/host-changes.md lists %s, which the agent has not changed", pattern)
		}
	}

	for rule := range strings.Lines(h.sh("ip -d rule; ip -6 -d rule")) {
		if !strings.Contains(rule, "proto kernel") {
			t.Errorf("systemd-networkd would delete the rule %s", rule)
		}
	}

	h.sh("sysctl -qw net.ipv4.ip_forward=0 net.ipv6.conf.all.forwarding=0 net.ipv4.conf.lo.rp_filter=1 net.ipv4.conf.varve-vxlan.rp_filter=1")
	h.await(`test "$(sysctl -n net.ipv4.ip_forward net.ipv6.conf.all.forwarding ` +
		`net.ipv4.conf.lo.rp_filter net.ipv4.conf.varve-vxlan.rp_filter | xargs)" = "1 1 2 2"`)

	// If a routing rule is added without a priority, the kernel puts it before the other rules.
	usual := h.sh("ip rule")
	h.sh("ip rule add not fwmark 51820 table 51820")
	h.await("ip rule | tail -n 3 | grep 51820")
	h.sh("ip rule add pref 2 not fwmark 7 table 7")
	h.awaitFailure("rule with priority 2")
	h.sh("ip rule delete table 7; ip rule delete table 51820")
	h.await(`test "$(ip rule | sort)" = "$(printf %s '` + usual + `' | sort)"`)
}

func TestHostWithoutIPv6(t *testing.T) {
	t.Parallel()
	h, _ := newHosts(t)
	const remedy = "sysctl net.ipv6.conf.all.disable_ipv6=0"
	must(t, h.start())
	h.sh("sysctl -qw net.ipv6.conf.all.disable_ipv6=1 net.ipv4.ip_forward=0")
	h.awaitFailure(remedy)
	h.await("test $(sysctl -n net.ipv4.ip_forward) = 1")
	h.Agent.Stop()

	for _, flag := range []string{"--enable-ipv6", "--ipv6-range=fd00:1::/64", "--enable-ipv4=false"} {
		if err := h.start(flag); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Fatalf("with %s: %v, want an error with the remedy", flag, err)
		}
	}
	must(t, h.start())
	h.await(binary + " --socket " + h.Socket() + " status")
}
