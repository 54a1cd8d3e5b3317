package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/netip"
	"os/exec"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// listsUnused waits until `policy unused` has an exit code, and lists these rules as "KIND", or as "KIND, used".
func (w *testCluster) listsUnused(
	m *testcluster.Machine, code int, want map[string]string, args ...string,
) (answer *varvev1.UnusedRulesResponse) {
	w.Helper()
	w.Eventually(fmt.Sprint("policy unused ", args, " at ", m.Name), func(ctx context.Context) error {
		out, err := m.Varve(ctx, append([]string{"policy", "unused", "-o", "json"}, args...)...)
		rightCode := err == nil && code == 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			rightCode = exit.ExitCode() == code
		}
		if !rightCode {
			return fmt.Errorf("want exit code %d: %v: %s", code, err, out)
		}
		text, _, _ := strings.Cut(out, "varve: warning")
		answer = new(varvev1.UnusedRulesResponse)
		if err := protojson.Unmarshal([]byte(text), answer); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		got := map[string]string{}
		for _, r := range answer.Rules {
			name := strings.TrimPrefix(r.Rule, "cnp/default/")
			got[name] = r.Kind
			if r.LastUsedUnixNs != 0 {
				got[name] += ", used"
			}
		}
		if !maps.Equal(got, want) {
			return fmt.Errorf("got %v, want %v", got, want)
		}
		return nil
	})
	return answer
}

// `policy unused` knows the recorded and the open connections of other nodes.
func TestUnusedRules(t *testing.T) {
	t.Parallel()
	w := found(t)
	n1, n2 := w.nodes[0], w.join("n2")
	web, job, db := w.run(n1, "web"), w.run(n2, "job"), w.run(n2, "db")
	w.listsUnused(n1, 0, nil)
	from := func(app, port string) string {
		return fmt.Sprintf(`{"fromEndpoints": [{"matchLabels": {"app": %q}}], "toPorts": [{"ports": [{"port": %q, "protocol": "TCP"}]}]}`,
			app, port)
	}
	ingress := func(rules ...string) string {
		return `{"endpointSelector": {"matchLabels": {"app": "db"}}, "ingress": [` + strings.Join(rules, ",") + `]}`
	}
	w.policy(n1, "db", ingress(from("web", "80"), from("job", "80")))
	at := netip.AddrPortFrom(db.addrs[0], 80)
	w.Eventually("web reaches db", func(context.Context) error { return web.ExchangeTCP(at, 2*time.Second) })
	w.listsUnused(n1, 1, map[string]string{"db ingress[1]": "idle"})

	// Only n2 sees this connection. Then the rules move.
	open, err := job.DialTCP(t.Context(), at)
	w.Must(err)
	defer open.Close()
	w.policy(n1, "db", ingress(from("web", "81"), from("ghost", "80"), from("web", "80"), from("job", "80"), from("job", "80")))
	want := map[string]string{"db ingress[0]": "idle", "db ingress[1]": "selects-nobody", "db ingress[4]": "shadowed, used"}
	for _, m := range w.nodes {
		answer := w.listsUnused(m, 1, want)
		if len(answer.Coverage.Nodes) != 2 || len(answer.Warnings) != 1 ||
			!strings.Contains(answer.Warnings[0], "shorter than the period on 2 of 2 nodes") {
			t.Errorf("at %s: %v", m.Name, answer)
		}
	}
	w.listsUnused(n1, 0, nil, "-n", "other")
	out, _ := n1.Varve(t.Context(), "policy", "unused")
	t.Log(out)
	if !strings.Contains(out, "admitted by other rules: cnp/default/db ingress[3]") || !strings.Contains(out, "Covers 2 nodes (n1, n2)") {
		t.Errorf("policy unused printed:\n%s", out)
	}

	// Both connections began before this period, but that of job is still open.
	recent := maps.Clone(want)
	recent["db ingress[2]"] = "idle, used"
	w.listsUnused(n1, 1, recent, "--since", "1s")

	w.policy(n1, "db", ingress(from("job", "80")))
	w.listsUnused(n1, 0, nil, "--since", "1s")
	if _, err := open.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	_ = open.SetReadDeadline(time.Now().Add(patience))
	if _, err := io.ReadFull(open, make([]byte, 1)); err != nil {
		t.Fatal("without the listed rules: ", err)
	}

	// The files of n2 have the connection, but not the flows of n1.
	w.listsUnused(n1, 4, nil, "--log", n2.State())
	n2.Agent.Kill()
	answer := w.listsUnused(n1, 4, map[string]string{"db ingress[0]": "idle"})
	cautions := strings.Join(answer.Rules[0].Cautions, "; ")
	if !strings.Contains(cautions, "does not answer") || !answer.Rules[0].LiftsDefaultDeny {
		t.Errorf("without n2: %v", answer)
	}
}
