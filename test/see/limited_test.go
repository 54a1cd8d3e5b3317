package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/api"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/testkit/testbin"
)

// marker is in the labels, rules, paths and authors of the namespace pay, and in a cluster-wide policy.
const marker = "quokka"

// A reader of the namespace shop must be able to use the whole page, and get nothing that has the marker.
func TestLimitedReader(t *testing.T) {
	t.Parallel()
	w := openTeams(t)
	b := openBrowser(t, 1440, 900)

	// An admin sees the marker in each of its places.
	b.call("Page.navigate", map[string]any{"url": w.page("-n", "pay")}, nil)
	b.hasChosen("pay")
	b.waits(`document.querySelectorAll(".line.ok").length === 3`, "to have all lines")
	w.applyAs(marker+"-author", w.File("policy.yaml", fmt.Sprintf(payPolicy, "pay")))
	w.applyAs("anna", w.File("policy.yaml", shopPolicy))
	b.sees("when " + marker + "-author changed policy pay/api")
	b.sees("when anna added policy shop/db")
	b.run(`location.hash = "party=pay/api&flows"`)
	b.sees("app=" + marker + "-api")
	b.sees("GET /" + marker)
	b.clicks("summary", "cnp/pay/api")
	b.sees("path: /" + marker)

	link, leaks := w.readerPage("bea", "shop")
	b.call("Page.navigate", map[string]any{"url": link}, nil)
	b.sees("You see only shop")
	b.hasChosen("shop")
	b.waits(`document.querySelector("#namespace").length === 1`, "to offer only shop")
	b.sees("when somebody changed policy pay/api")
	b.sees("when anna added policy shop/db")
	b.readsWell("limited")
	b.clicksEverything()

	b.run(`location.hash = "from=shop/web&to=pay/api"`)
	b.sees("This policy is outside your namespaces")
	b.sees("--to workload:pay/api")
	b.run(`location.hash = "party=pay/api"`)
	b.sees("It belongs to another namespace")
	b.run(`location.hash = "party=shop/db"`)
	b.sees("And 1 cluster-wide policy that you may not see")
	b.clicks("summary", "cnp/shop/db")
	b.clicks("button", "Try an edit")
	b.sees("Nothing would change")
	b.edits(strings.Replace(shopPolicy, "[{matchLabels: {app: web}}]", "[{matchLabels: {app: api}}]", 1))
	b.sees("Would be refused")
	b.readsWell("limited-what-if")
	b.run(`location.hash = "ns=pay"`)
	b.sees("You may not see the namespace pay")
	b.readsWell("limited-foreign")
	b.clicks("button", "Show shop")
	b.hasChosen("shop")
	if n := leaks.checked.Load(); n < 20 {
		t.Errorf("only %d responses were checked", n)
	}
	for _, e := range b.errors {
		t.Errorf("an error in the page: %s", e)
	}

	w.Varve(w.nodes["n1"], "certificate", "revoke", "bea")
	b.sees("Your login has ended")
	b.lacks("shop/web")
	b.photographs("limited-ended")
}

// clicksEverything selects each line and each box of the map, with the table of flows open.
func (b *browser) clicksEverything() {
	b.t.Helper()
	b.run(`location.hash = "flows"`)
	b.hasRows("shop/")
	b.readsWell("limited-flows")
	for _, part := range []struct {
		selector string
		count    int
		loaded   string
	}{
		{".line", 3, `document.querySelector("#evidence") && document.querySelector("#panel .command")`},
		{".spot", 3, `true`},
	} {
		tips, _ := b.run(fmt.Sprintf(`[...document.querySelectorAll(%q)].map((e) => e.dataset.tip)`, part.selector)).([]any)
		if len(tips) != part.count {
			b.t.Errorf("the map has %q, want %d of %s", tips, part.count, part.selector)
		}
		for i, tip := range tips {
			b.clicks(fmt.Sprintf(`%s[data-tip=%q]`, part.selector, tip), "")
			b.waits(
				fmt.Sprintf(`document.querySelector("#panel h1").textContent === %q && !!(%s) && !document.querySelector("[data-status=loading]")`,
					tip, part.loaded), fmt.Sprint("to show ", tip))
			b.run(`document.querySelectorAll("summary").forEach((e) => e.click())`)
			b.waits(`[...document.querySelectorAll("details")].every((e) => e.querySelector(".code"))`, "to show each policy")
			b.readsWell(fmt.Sprint("limited-", part.selector[1:], i))
		}
	}
}

// readsWell checks that the page has nothing foreign, no gap where something was left out, and no command of an admin.
func (b *browser) readsWell(picture string) {
	b.t.Helper()
	b.lacks(marker, "pay/api-0", "pay/job", "undefined", "by somebody", "varve log ", "varve policy ", "varve endpoint ", `role="alert"`)
	if b.run(`[...document.querySelectorAll(".code span, .command code")].some((e) => !e.textContent)`) != false {
		b.t.Errorf("the page has an empty code box at %v", b.run("location.hash"))
	}
	b.photographs(picture)
}

const (
	// payPolicy admits a namespace or the cluster to port 8080, and one path on port 80.
	payPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: api, namespace: pay},
  spec: {endpointSelector: {matchLabels: {app: ` + marker + `-api}}, ingress: [
    {fromEndpoints: [{matchLabels: {io.kubernetes.pod.namespace: %s}}], toPorts: [{ports: [{port: "8080"}]}]},
    {fromEndpoints: [{}], toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /` + marker + `}]}}]}]}}`
	shopPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: db, namespace: shop},
  spec: {endpointSelector: {matchLabels: {app: db}}, ingress: [{fromEndpoints: [{matchLabels: {app: web}}]}]}}`
	clusterPolicy = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: ` + marker + `},
  spec: {endpointSelector: {}, egress: [{toEntities: [cluster]}, {toFQDNs: [{matchName: ` + marker + `.example}]}]}}`
)

// openTeams starts a node with the namespaces shop and pay, which call themselves and each other.
func openTeams(t *testing.T) *liveCluster {
	t.Helper()
	binary, err := testbin.Build(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	w := newLiveCluster(t, binary)
	n1 := w.machine("n1")
	w.Start(n1)
	apps := map[string]string{"shop/web": "web", "shop/db": "db", "pay/api-0": marker + "-api", "pay/job": marker + "-job"}
	for name, app := range apps {
		c := w.Connect(n1, name, app)
		w.homes[name] = c.NS
		w.addrs[name] = c.IPv4
		w.EchoTCP(c.NS, 8080, c.IPv4)
	}
	w.applyAs(marker+"-admin", w.File("policy.yaml", clusterPolicy))
	w.applyAs(marker+"-first", w.File("policy.yaml", fmt.Sprintf(payPolicy, "shop")))
	w.startCalls([2]string{"shop/web", "shop/db"}, [2]string{"shop/web", "pay/api-0"}, [2]string{"pay/api-0", "shop/db"})
	w.fetches("pay/job", "pay/api-0", "http://api/"+marker)
	return w
}

// readerPage serves the page with the certificate of a limited reader, and returns its link.
func (w *liveCluster) readerPage(user, namespaces string) (string, *leakCheck) {
	w.Helper()
	n1 := w.nodes["n1"]
	file := filepath.Join(w.TempDir(), "reader.pem")
	w.Varve(n1, "certificate", "create", user, "--role", "reader", "--namespaces", namespaces, "-o", file)
	credentials, err := trust.Open(file)
	w.Must(err)
	address := w.relayTo(n1.NS, netip.MustParseAddrPort(net.JoinHostPort(n1.Addr.String(), trust.Port)))
	client, err := api.New(address, api.WithCredentials(credentials))
	w.Must(err)
	w.Cleanup(client.Close)
	check := &leakCheck{t: w.TB, api: client.Proxy()}
	return pageFor(w.TB, check), check
}

// leakCheck fails the test if a response of the API has the marker, a foreign pod, or a workload that is no peer.
type leakCheck struct {
	t       testing.TB
	api     http.Handler
	checked atomic.Int64
}

func (c *leakCheck) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	response := httptest.NewRecorder()
	c.api.ServeHTTP(response, r)
	body := response.Body.String()
	if encoding := response.Header().Get("Content-Encoding") + response.Header().Get("Connect-Content-Encoding"); encoding != "" {
		c.t.Errorf("%s: the response is compressed with %s, so it was not checked", r.URL.Path, encoding)
	}
	for _, secret := range []string{marker, "pay/api-0", "pay/job"} {
		if strings.Contains(body, secret) {
			c.t.Errorf("%s: the response has %q: %s", r.URL.Path, secret, body)
		}
	}
	c.checked.Add(1)
	w.Header().Set("Content-Type", response.Header().Get("Content-Type"))
	w.WriteHeader(response.Code)
	_, _ = io.WriteString(w, body)
}
