package bgp

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
)

// patientPeering is peering with timers that are far longer than the test waits.
func (w *routedCluster) patientPeering() string {
	return strings.ReplaceAll(w.peering(""), "connectRetryTimeSeconds: 2", "connectRetryTimeSeconds: 3600, keepAliveTimeSeconds: 600")
}

// reconfigureBIRD replaces a text in BIRD's configuration.
func (r *router) reconfigureBIRD(old, next string) {
	config, err := os.ReadFile(r.file("bird.conf"))
	r.w.Must(err)
	r.w.Must(os.WriteFile(r.file("bird.conf"), []byte(strings.ReplaceAll(string(config), old, next)), 0o644))
	r.w.sh(r.NS, "birdc -s %s configure", r.file("bird.sock"))
}

func TestSessionsDoNotWaitForTheirTimers(t *testing.T) {
	t.Parallel()
	w := newRoutedCluster(t, 1)
	n1 := w.nodes[0]
	w.installSpeaker()
	w.write("secret", password)
	w.apply(pool(1), service("web", 1, "Cluster"), w.patientPeering(), advertisement("all", "all", balancers))
	w.wantSays(n1, "bgp peers", "192.0.2.2 active", "2001:db8::3 active")
	n1.Agent.Stop()

	t.Log("passive routers start after the first attempts, while no agent runs")
	w.wantOutput(w.counter(w.bird, "TcpOutRsts"), "TcpOutRsts")
	w.frr.startFRR()
	w.bird.startBIRD()
	w.wantRoutes(1, "n1")

	t.Log("a router ends the session while the link is down")
	lost := w.frr.watchDeletions()
	w.Must(n1.Plug(false))
	w.sh(w.bird.NS, "ss -K sport = :179; birdc -s %s restart n1", w.bird.file("bird.sock"))
	w.bird.wantRoute("10.99.0.1/32")
	w.sh(n1.NS, "ping -c 3 -W 1 %s || true", w.bird.Addr)
	w.Must(n1.Plug(true))
	w.bird.wantRoute("10.99.0.1/32", "n1")

	t.Log("the node gets another address")
	w.sh(n1.NS, "ip addr del %s/64 dev eth0; ip addr add 2001:db8::77/64 dev eth0 nodad", addr6(n1))
	w.bird.reconfigureBIRD(fmt.Sprintf("neighbor %s ", addr6(n1)), "neighbor 2001:db8::77 ")
	w.bird.wantRoute("fd99::1/128", "2001:db8::77")
	if len(lost()) > 0 {
		t.Errorf("the other router has lost %v", lost())
	}
}

// counter returns a function that prints a counter of a router's kernel, unless it is zero.
func (w *routedCluster) counter(r *router, name string) func(context.Context) (string, error) {
	return func(ctx context.Context) (string, error) {
		return r.NS.Output(ctx, "sh", "-c", "NSTAT_HISTORY=/dev/null nstat -as "+name)
	}
}
