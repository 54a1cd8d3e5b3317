package cluster

import (
	"context"
	"fmt"
	"regexp"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/tests3"
	"github.com/varve-net/varve/internal/x/netns"
)

const onlyGET = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: db}
spec:
  endpointSelector: {matchLabels: {app: db}}
  ingress: [{toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{method: GET}]}}]}]
`

// A worker's flows are seen from every node, while it lives and after it is gone.
func TestFlowsOutliveTheirNode(t *testing.T) {
	t.Parallel()
	const archive = "s3://" + tests3.Bucket + "/prod"
	flags := []string{"--archive", archive, "--archive-interval", "200ms"}
	w, varve := withS3(t)
	n1 := w.machine("n1")
	w.Start(n1, flags...)
	flags = append(flags, "--voter=false")
	w1 := w.join("w1", flags...)
	follower, err := netns.Start(n1.NS, binary, "observe", "--all-nodes", "--follow", "--socket", n1.Socket())
	w.Must(err)
	defer follower.Kill()
	matches := func(pattern string, output func(context.Context) string) {
		t.Helper()
		w.Eventually(pattern, func(ctx context.Context) error {
			if out := output(ctx); !regexp.MustCompile("(?ms)" + pattern).MatchString(out) {
				return fmt.Errorf("the output is:\n%s", out)
			}
			return nil
		})
	}
	followed := func(pattern string) {
		t.Helper()
		matches(pattern, func(context.Context) string { return follower.Log() })
	}
	shows := func(m *testcluster.Machine, pattern string, args ...string) {
		t.Helper()
		matches(pattern, func(ctx context.Context) string {
			out, _ := m.NS.Output(ctx, "sh", append([]string{"-c", `"$@" 2>&1; echo "exit $?"`, "sh", varve}, args...)...)
			return out
		})
	}
	at := func(m *testcluster.Machine, args ...string) []string { return append(args, "--socket", m.Socket()) }
	followed(`Covers 2 nodes \(n1, w1\)`)
	w2 := w.join("w2", flags...)
	followed(`Node w2 (has joined|answers again)`)

	web, db := w.run(n1, "web"), w.run(w1, "db")
	w.equal()
	const flow = `^w1 [^\n]* default/web [^\n]*-> default/db [^\n]*:5432`
	matches(flow, func(ctx context.Context) string {
		_, _ = web.Output(ctx, "bash", "-c", fmt.Sprintf("echo >/dev/udp/%s/%d", db.addrs[0], 5432)) // only the flow matters
		return follower.Log()
	})
	shows(n1, `Showing node n1, one of 3.*exit 0`, at(n1, "observe")...)
	shows(n1, `\A\{.*exit 0`, at(n1, "observe", "-o", "json")...)
	shows(w2, flow+`.*Covers 3 nodes.*exit 0`, at(w2, "observe", "--all-nodes")...)
	shows(w2, `\A(n1|w1) [^\n]*\nCovers 3 nodes.*exit 0`, at(w2, "observe", "--all-nodes", "--last", "1", "--port", "5432")...)
	shows(w1, `flows are archived up to`, at(w1, "status", "-o", "wide")...)

	manifest := w.File("db.yaml", onlyGET)
	w.Varve(n1, "policy", "apply", manifest)
	const request = `default/web -> default/db http/1.1 POST db/orders: 403`
	matches(`^w1 [^\n]*`+request, func(ctx context.Context) string {
		_, _ = web.Output(ctx, "bash", "-c",
			fmt.Sprintf(`exec 3<>/dev/tcp/%s/80; printf 'POST /orders HTTP/1.1\r\nHost: db\r\n\r\n' >&3; read -t 5 -u 3`, db.addrs[0]))
		out, _ := w2.Varve(ctx, "http", "log", "--all-nodes")
		return out
	})
	shows(w1, `POST db/orders`, at(w1, "observe", "--from-pod", "web")...)
	w.Varve(n1, "endpoint", "delete", "web")
	w.equal()
	shows(w1, request, at(w1, "http", "log", "--endpoint", "web", "--last", "1")...)

	w1.Agent.Stop()
	followed(`INCOMPLETE: node w1 does not answer`)
	shows(n1, flow+`.*w1 \(archive\).*INCOMPLETE: node w1.*exit 4`, at(n1, "observe", "--all-nodes")...)
	shows(n1, `INCOMPLETE: node w1.*exit 4`, at(n1, "http", "log", "--all-nodes")...)
	w.Start(w1, flags...)
	followed(`Node w1 answers again`)
	shows(n1, `Covers 3 nodes.*exit 0`, at(n1, "fqdn", "log", "--all-nodes")...)
	w1.Agent.Kill()
	w.Varve(n1, "node", "remove", "w1")
	followed(`Node w1 has left`)

	shows(w2, flow+`.*w1 \(archive\).*exit 0`, at(w2, "observe", "--all-nodes", "--since", "1h")...)
	shows(n1, flow+`.*w1 \(archive\).*exit 0`, "observe", "--all-nodes", "--log", archive)
	shows(n1, `default/web [^\n]*-> default/db.*exit 0`, "observe", "--log", archive, "--log-node", "w1")
	shows(n1, `\A(?:[^w]|w[^a])*exit 0`, "log", "verify", "--log", archive) // without a warning
}
