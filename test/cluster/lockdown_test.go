package cluster

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"
)

// A label gives a container a table that does not fit into a map of a fixed size. The container must not keep its old,
// open table, the node must go on, also after a restart, and the audit must know.
func TestLockdown(t *testing.T) {
	t.Parallel()
	small := []string{"--bpf-policy-map-max", fmt.Sprint(smallRows)}
	w := found(t, small...)
	n1 := w.nodes[0]
	client, big, other := w.run(n1, "client"), w.run(n1, "web"), w.run(n1, "other")
	var ports []string
	for i := range smallRows + 1 {
		ports = append(ports, fmt.Sprintf(`{"port": "%d", "protocol": "TCP"}`, 82+2*i))
	}
	w.policy(n1, "big", fmt.Sprintf(`{"endpointSelector": {"matchLabels": {"app": "big"}}, "ingress": [{"toPorts": [{"ports": [%s]}]}, %s]}`,
		strings.Join(ports, ","), `{"fromEndpoints": [{"matchLabels": {"app": "late"}}]}`))
	w.speaks("before the label", client.NS, big.addrs...)

	out, code := w.exitOf(n1, "endpoint", "label", "web", "app=big")
	w.isolated(client, big)
	revision := regexp.MustCompile(`revision (\d+)`).FindStringSubmatch(out)
	explains := strings.Contains(out, "ingress of default/web") && strings.Contains(out, "bpf-policy-map-max")
	if code != 3 || revision == nil || !explains {
		t.Fatalf("the label ends with %d: %s", code, out)
	}
	w.speaks("the other direction", big.NS, client.addrs...)
	w.checkSays(n1, "projection", false, "lockdown", "ingress of default/web")
	w.Prints(n1, "policy verdict --from client --to web --port 80", "Lockdown since")
	// The policy allows port 82.
	deniedByLockdown := func(at ...string) {
		t.Helper()
		for _, command := range []string{"audit why", "policy verdict"} {
			out, code := w.exitOf(n1, append(strings.Fields(command+" --from client --to web --port 82 -o json"), at...)...)
			if code != 1 || !regexp.MustCompile(`"reason":\s*"lockdown"`).MatchString(out) {
				t.Errorf("%s %v ends with %d: %s", command, at, code, out)
			}
		}
		out, _ := w.exitOf(n1, append(strings.Fields("audit bisect --from client --to web --port 82"), at...)...)
		if !regexp.MustCompile(`^denied .* by a lockdown`).MatchString(out) {
			t.Errorf("audit bisect %v: %s", at, out)
		}
	}
	deniedByLockdown()
	w.explainsLockdown(client, big, 82)

	w.policy(n1, "other",
		`{"endpointSelector": {"matchLabels": {"app": "other"}}, "ingress": [{"fromEndpoints": [{"matchLabels": {"app": "late"}}]}]}`)
	w.isolated(client, other)
	n1.Agent.Stop()
	w.Start(n1, small...)
	late := w.run(n1, "late")
	w.speaks("a new container", late.NS, other.addrs...)
	w.isolated(late, big)
	if out, _ := w.exitOf(n1, "status", "-o", "wide", "--verify"); !strings.Contains(out, "equal to the tables last written") {
		t.Errorf("the lockdown counts as drift: %s", out)
	}

	n1.Agent.Stop()
	w.Start(n1)
	w.speaks("with a larger map", late.NS, big.addrs...)
	w.checkSays(n1, "projection", true)
	w.Prints(n1, "audit why --from client --to web --port 80 --at "+revision[1], "Lockdown from", "denied all ingress of default/web")
	w.Prints(n1, "audit why --from client --to web --port 82 --at "+revision[1], "denies all its ingress")
	deniedByLockdown("--at", revision[1])
	w.Prints(n1, "audit why --from client --to web --port 82", "allowed, but failing") // the lockdown has dropped the last attempt
	for _, question := range []string{"--to web", "--to other --at " + revision[1]} {
		out, _ := w.exitOf(n1, strings.Fields("audit why --from client --port 80 "+question)...)
		if strings.Contains(out, "Lockdown") || !strings.Contains(out, "default/client") {
			t.Errorf("audit why %s: %s", question, out)
		}
	}
	w.Varve(n1, "audit", "verify")
}

// explainsLockdown tries a connection, and checks that the web UI names the lockdown as the cause of its drop.
func (w *testCluster) explainsLockdown(from, to *container, port uint16) {
	w.Helper()
	if from.NS.ExchangeTCP(netip.AddrPortFrom(to.addrs[0], port), silence) == nil {
		w.Fatalf("port %d answers", port)
	}
	if got := w.explanation(from, to, port); !strings.Contains(got.Problem, "A lockdown dropped") {
		w.Errorf("the web UI says %v", got)
	}
}
