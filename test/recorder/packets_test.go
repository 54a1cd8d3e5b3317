//go:build apiserver

package recorder

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/x/timing"
)

// What Hubble shows of a connection.
const (
	isAnswered = "answered"
	isDropped  = "dropped"
	isIgnored  = "ignored"
)

// traffic writes the flows of connections from shop/web to port 80 of some servers, each at the time of its call.
type traffic struct {
	*cluster
	servers []string
	lines   strings.Builder
	port    int
	at      string // the time that wantAnswer asks about; empty: now
}

// newTraffic starts a recorder beside Cilium. Each server is a pod in shop.
func newTraffic(t *testing.T, servers ...string) *traffic {
	c := &traffic{cluster: newShop(t), servers: servers, port: 40000}
	c.Patience = 20 * time.Second
	for i, name := range servers {
		c.pod("shop/"+name, fmt.Sprint("10.1.1.", i+1), "", "")
	}
	c.apply(daemonSet("cilium"), ciliumConfig(""))
	c.record()
	return c
}

func (c *traffic) connect(result string, servers ...string) {
	const flow = `{"flow": {"time": %q, "node_name": "n2", "Type": "L3_L4", %s, "is_reply": %t, "IP": {"source": %q, "destination": %q}, ` +
		`"l4": {"TCP": {"source_port": %d, "destination_port": %d, "flags": {"SYN": true, "ACK": %[3]t}}}}}` + "\n"
	verdict := `"verdict": "FORWARDED"`
	if result == isDropped {
		verdict = `"verdict": "DROPPED", "drop_reason_desc": "POLICY_DENIED", "traffic_direction": "INGRESS"`
	}
	for _, name := range servers {
		c.port++
		now, server := time.Now().UTC().Format(time.RFC3339Nano), fmt.Sprint("10.1.1.", slices.Index(c.servers, name)+1)
		fmt.Fprintf(&c.lines, flow, now, verdict, false, "10.1.0.1", server, c.port, 80)
		if result == isAnswered {
			fmt.Fprintf(&c.lines, flow, now, verdict, true, server, "10.1.0.1", 80, c.port)
		}
	}
}

// during calls a function once a second.
func (c *traffic) during(length time.Duration, connect func()) {
	for end := time.Now().Add(length); time.Now().Before(end); {
		timing.Sleep(c.Context(), time.Second)
		connect()
	}
}

// deliver gives the recorder the flows since the last call.
func (c *traffic) deliver() {
	c.recorder.Stop()
	file := c.path(fmt.Sprint("flows-", c.port))
	c.Must(os.WriteFile(file, []byte(c.lines.String()), 0o600))
	c.lines.Reset()
	c.record("--hubble-file", file)
	c.says("status -o wide", "!are not read yet")
}

// deny lets a policy close each server to shop/web, and waits until the log has that.
func (c *traffic) deny(servers ...string) {
	for _, name := range servers {
		c.apply(ingress(name, fromAPI))
		c.says("policy verdict --from shop/web --port 80 --to shop/"+name, "denied")
	}
}

func (c *traffic) repair(servers ...string) {
	for _, name := range servers {
		c.kubectl("-n", "shop", "delete", "networkpolicy", name)
		c.says("policy verdict --from shop/web --port 80 --to shop/"+name, "allowed", "!denied")
	}
}

// wantAnswer checks the beginning of `audit why`, its exit code, and some texts of its JSON.
func (c *traffic) wantAnswer(server, beginning string, code int, inJSON ...string) {
	c.Helper()
	command := "audit why --from shop/web --port 80 --to shop/" + server + " --at " + cmp.Or(c.at, "now")
	out, err := c.ns.Command(c.Context(), varveBinary, append(strings.Fields(command), "--socket", c.path("socket"))...).CombinedOutput()
	got := 0
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		got = exit.ExitCode()
	}
	if !strings.HasPrefix(string(out), beginning) || got != code {
		c.Errorf("%s: want %q and the exit code %d, got %d:\n%s", server, beginning, code, got, out)
	}
	c.wantTexts(command+" -o json", inJSON...)
}

// wantTexts is like says, but asks once, and lets the test continue.
func (c *cluster) wantTexts(command string, texts ...string) {
	c.Helper()
	out := c.output(c.Context(), command)
	for _, text := range texts {
		text, unwanted := strings.CutPrefix(text, "!")
		if strings.Contains(strings.Join(strings.Fields(out), " "), text) == unwanted {
			c.Errorf("%s: having %q should be %t:\n%s", command, text, !unwanted, out)
		}
	}
}

func TestPacketsOutrankThePolicies(t *testing.T) {
	t.Parallel()
	c := newTraffic(t, "open", "closed", "mute", "slow")
	c.during(time.Second, func() { c.connect(isAnswered, c.servers...) })
	c.deny("open", "closed", "slow")
	c.during(3*time.Second, func() { c.connect(isDropped, "closed", "slow") })
	c.repair("closed", "slow")
	contradict := func() {
		c.connect(isAnswered, "open")
		c.connect(isDropped, "closed")
		c.connect(isIgnored, "mute")
	}
	c.during(45*time.Second, func() { contradict(); c.connect(isDropped, "slow") })
	c.during(recorded.CNIDelay-40*time.Second, contradict)
	c.deliver()
	c.wantAnswer("open", "undecided, but passing against the policies", 4, `"outcome": "undecided"`, `"disagrees": true`)
	c.wantAnswer("closed", "allowed, but failing since", 1, `"disagrees": true`)
	c.wantAnswer("mute", "allowed, but failing since", 1)
	c.wantAnswer("slow", "allowed since", 0, `!"disagrees": true`)
	c.wantTexts("status", "shop/web -> shop/open:80 (denied, but answered)", "shop/web -> shop/mute:80 (allowed, but unanswered)",
		"shop/web -> shop/closed:80 (allowed, but dropped for a policy)", "!shop/slow")
	c.wantTexts("audit outages", "3 outages", "shop/closed:80", "policy shop/slow")
	c.wantTexts("migrate check --recorder -o json", "shop/app=open", "shop/app=closed", "!shop/app=slow")

	c.during(time.Second, func() { c.connect(isDropped, "open"); c.connect(isAnswered, "closed", "mute") })
	c.deliver()
	c.wantAnswer("open", "denied since", 1, `!"disagrees": true`)
	c.wantTexts("status -o wide", "no flow of the last 5 minutes contradicts a verdict")
}

func TestTheCNIFollowsAChangeLate(t *testing.T) {
	t.Parallel()
	c := newTraffic(t, "brief", "seldom", "passing", "followed")
	c.during(time.Second, func() { c.connect(isAnswered, c.servers...) })
	c.deny(c.servers...)
	c.during(3*time.Second, func() { c.connect(isAnswered, "brief", "passing", "followed") })
	c.during(time.Second, func() { c.connect(isDropped, "seldom", "followed") })
	c.repair("brief", "seldom")
	c.during(4*time.Second, func() { c.connect(isDropped, "brief") }) // only now does the CNI enforce the deleted policy
	c.connect(isDropped, "seldom")
	c.during(time.Second, func() { c.connect(isAnswered, "brief") })
	c.at = time.Now().UTC().Format(time.RFC3339Nano) // the restart may take the rest of the minute
	c.deliver()
	c.wantAnswer("seldom", "allowed, but failing since", 1, "cni-still-drops", `!"disagrees": true`)
	c.wantAnswer("passing", "undecided, but passing against the policies", 4, "cni-still-passes", `!"disagrees": true`)
	c.wantAnswer("followed", "denied since", 1, `"finding": "broken"`, `!"disagrees": true`)
	c.wantTexts("status", "!contradict the verdict")
	c.wantTexts("audit outages", "3 outages", "policy shop/brief", "policy shop/seldom", "policy shop/followed")
	c.wantTexts("migrate check --recorder -o json", "get the same verdict", "!by Cilium")
}

// Without any handshake, the recorder cannot tell a blocked path from an export that leaves out replies.
func TestOnlySYNsAreNoPlainAllowed(t *testing.T) {
	t.Parallel()
	c := newTraffic(t, "mute")
	c.during(4*time.Second, func() { c.connect(isIgnored, "mute") })
	c.deliver()
	c.wantAnswer("mute", "allowed, but no reply is recorded", 4, "replies-missing")
}

func TestAnUndecidedConnectionThatFails(t *testing.T) {
	t.Parallel()
	c := newTraffic(t, "mute")
	c.apply(definition("crd.projectcalico.org", "v1", "NetworkPolicy", "networkpolicies"))
	c.apply(`{apiVersion: crd.projectcalico.org/v1, kind: NetworkPolicy, metadata: {name: own, namespace: shop}, spec: {selector: all()}}`)
	c.why("shop/web", "shop/mute", "undecided")
	c.connect(isAnswered, "mute")
	c.during(5*time.Second, func() { c.connect(isIgnored, "mute") })
	c.deliver()
	c.wantAnswer("mute", "undecided, but failing since", 1, `"outcome": "undecided"`)
}
