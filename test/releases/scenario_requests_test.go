package releases

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

// requestsPolicy lets all clients get the paths of shop/api that match an expression.
func requestsPolicy(paths string) string {
	return `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: guard, namespace: shop}, spec: {
  endpointSelector: {matchLabels: {app: api}},
  ingress: [{toPorts: [{ports: [{port: "8080", protocol: TCP}], rules: {http: [{method: GET, path: "` + paths + `"}]}}]}]}}`
}

// playRequests records HTTP requests with and without a query string. A replay with a rule that allows no query string
// tells them apart.
func playRequests(w *mixedCluster, _, binary string) (*recording, []question) {
	n1 := w.AddMachine("n1")
	flags := []string{"--bpf-lb-sock=false"}
	w.start(n1, binary, slices.Concat(flags, smallFiles)...)
	api := w.serveHTTP(w.run(n1, "api"))
	plain, asking := w.run(n1, "plain"), w.run(n1, "asking")
	w.proxyAnswers(n1)
	w.apply(n1, "policy", requestsPolicy("/items.*"))
	began := time.Now().UTC().Format(time.RFC3339Nano)
	for _, r := range []struct {
		from         *testcluster.Container
		path, status string
	}{{plain, "/items", "200"}, {asking, "/items?page=2", "200"}, {asking, "/admin?user=1", "403"}} {
		if got := w.in(r.from.NS, fmt.Sprintf("curl -s --noproxy * -o /dev/null -w %%{http_code} http://%s%s", api, r.path)); got != r.status {
			w.Fatalf("%s: status %s, want %s", r.path, got, r.status)
		}
	}
	w.observed(n1, "/admin")
	saved := w.saveSnapshot(n1)
	w.notes(n1)
	last := w.finish(n1)
	n1.Agent.Stop()

	const exact = "exact.yaml"
	w.Must(os.WriteFile(filepath.Join(w.Dir, exact), []byte(requestsPolicy("/items")), 0o600))
	fill := strings.NewReplacer("SAVED", fmt.Sprint(saved), "LAST", fmt.Sprint(last), "BEGAN", began,
		"END", time.Now().UTC().Format(time.RFC3339Nano)).Replace
	return &recording{Machines: []storedMachine{{"n1", flags}}, Inputs: []string{exact}}, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile}, fill(`
			audit at SAVED
			audit at LAST --tables n1`)),
		questionsTo([]string{"n1", "n1/state"}, fill(`
			observe --until END
			audit replay `+exact+` --since BEGAN --until END`)),
	)
}

// serveHTTP answers all requests to port 8080 of a container.
func (w *mixedCluster) serveHTTP(c *testcluster.Container) netip.AddrPort {
	w.Helper()
	at := netip.AddrPortFrom(c.IPv4, 8080)
	l := w.Listen(c.NS, "tcp", at.String())
	w.Serve(l, func(http.ResponseWriter, *http.Request) {})
	return at
}
