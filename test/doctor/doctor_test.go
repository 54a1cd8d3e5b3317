// Package doctor tests `varve doctor`, and the agent's answers to load balancers, with the real binary.
package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/internal/doctor"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

const patience = 2 * time.Minute

var binary string

func TestMain(m *testing.M) { os.Exit(testbin.Main(m, &binary)) }

type machine struct {
	*testcluster.Machine
	kit *testcluster.Kit
}

func newMachine(t *testing.T) machine {
	k := testcluster.NewKitOf(t, binary)
	return machine{k.AddMachine("n1"), k}
}

func (m machine) sh(script string) string {
	m.kit.Helper()
	return m.kit.Sh(m.NS, script)
}

// doctor returns the findings by their checks, without those that depend on the machine that runs the test.
func (m machine) doctor(args ...string) map[string]doctor.Finding {
	m.kit.Helper()
	out, err := m.Varve(m.kit.Context(), append([]string{"doctor", "-o", "json"}, args...)...)
	var report doctor.Report
	code := 0
	if exit, failed := errors.AsType[*exec.ExitError](err); failed {
		code = exit.ExitCode()
	}
	unreadable := json.Unmarshal([]byte(out), &report) != nil
	want := 0
	switch {
	case !report.OK:
		want = 1
	case strings.Contains(out, "a problem may stay hidden"):
		want = 4
	}
	if unreadable || code != want {
		m.kit.Fatalf("doctor: %v\n%s", err, out)
	}
	found := map[string]doctor.Finding{}
	for _, f := range report.Findings {
		if f.Check != "managers" {
			found[f.Check] = f
		}
	}
	return found
}

func TestDoctorChangesNothing(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	m.sh(`nft 'table inet f { chain in { type filter hook input priority 0; udp dport 8472 drop; }; }'
		cd ` + m.Dir + `; mkdir net.d; echo {} > net.d/01-other.conf; touch empty.yaml`)
	state := func() string {
		return m.sh(
			`ip -d -o link | cut -d' ' -f2; ip -4 address show scope global | grep inet; ip -4 route show table all;
			ip rule; tc qdisc; nft list ruleset; ss -Hlntu
			cat /proc/net/ip_tables_names; grep -rs . /proc/sys/net/ipv4/conf /proc/sys/net/ipv6/conf || true
			grep ` + m.Dir + ` /proc/self/mountinfo || true; find ` + m.Dir + ` -printf '%p %s %C@\n'`)
	}
	before := state()
	found := m.doctor("--config", m.Dir+"/empty.yaml", "--state-dir", m.State(),
		"--bpf-root", m.Dir+"/bpf", "--join", "192.0.2.9", "--token", "t",
		"--cni", "--cni-exclusive=false", "--cni-conf-dir", m.Dir+"/net.d", "--cni-bin-dir", m.Dir+"/bin")
	if len(found) != 2 || found["firewall"].Severity != doctor.Fault || found["cni"].Severity != doctor.Warning {
		t.Errorf("found %q, want a fault of the firewall and a warning about CNI", found)
	}
	if out, err := m.Varve(t.Context(), "doctor", "--log", m.Dir); err == nil || !strings.Contains(out, "only at the machine") {
		t.Errorf("doctor of an archive: %v\n%s", err, out)
	}
	if diff := cmp.Diff(before, state()); diff != "" {
		t.Errorf("the machine has changed (-before +after):\n%s", diff)
	}
}

func TestRunningAgent(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	conf := filepath.Join(m.Dir, "net.d")
	m.sh(`mkdir ` + conf + `; echo '{"type": "multus", "delegates": [{"type": "flannel"}]}' > ` + conf + `/00-multus.conf`)
	err := m.Start("--cni", "--cni-conf-dir", conf, "--cni-bin-dir", m.Dir+"/bin",
		"--dns-proxy", "off", "--kube-proxy-replacement-healthz-bind-address", ":10256")
	if err != nil {
		t.Fatal(err)
	}
	status := func(what string, ok bool, says string) {
		t.Helper()
		testwait.Within(t, patience, what, func(ctx context.Context) error {
			if out, err := m.Varve(ctx, "status", "-o", "wide"); (err == nil) != ok || !strings.Contains(out, says) {
				return fmt.Errorf("%v\n%s", err, out)
			}
			return nil
		})
	}
	status("status to fail", false, "Multus")
	// The doctor gets the folder from the agent's flags. The agent's own ports, routes and rules are no findings.
	if found := m.doctor(); len(found) != 1 || found["cni"].Severity != doctor.Fault {
		t.Errorf("found %q, want only the fault of Multus", found)
	}
	archive := filepath.Join(t.TempDir(), "a.tar.gz")
	if out, err := m.Varve(t.Context(), "bugtool", "-f", archive); err != nil {
		t.Fatal(out, err)
	}
	if out := m.sh("tar -xOzf " + archive + " --wildcards '*/machine/doctor.json'"); !strings.Contains(out, "Multus calls") {
		t.Errorf("the bugtool has %s", out)
	}
	m.sh("ip route add 10.244.0.128/25 dev eth0; rm " + conf + "/00-multus.conf")
	status("status to pass with a warning", true, "10.244.0.128/25")

	testwait.Within(t, patience, "an answer for load balancers", func(ctx context.Context) error {
		c, err := m.NS.DialTCP(ctx, netip.AddrPortFrom(m.Addr, 10256))
		if err != nil {
			return err
		}
		defer c.Close()
		fmt.Fprint(c, "GET /healthz HTTP/1.0\r\n\r\n")
		if answer, _ := io.ReadAll(c); !strings.HasPrefix(string(answer), "HTTP/1.0 200") {
			return fmt.Errorf("the answer is %q", answer)
		}
		return nil
	})
}
