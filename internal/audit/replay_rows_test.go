package audit

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
)

var summarySeeds = flag.Uint64("summary-seeds", 6, "histories that TestSummariesGiveTheReplayOfDetails generates")

// busyNode records the flows of the node "one", as its agent would.
type busyNode struct {
	*memory
	random   *rand.Rand
	contexts *flows.ContextTracker
	verdicts *verdict.Cache
	details  []flows.Flow
	pods     int
}

func newBusyNode(t *testing.T, seed uint64) *busyNode {
	n := &busyNode{memory: newMemory(t), random: rand.New(rand.NewPCG(seed, 98)), contexts: flows.NewContextTracker("one")}
	n.verdicts = verdict.NewCache()
	for i, node := range []string{"one", "two", "three"} {
		n.must(n.join(node, byte(1+i)))
	}
	return n
}

// start creates a pod of a Deployment, and returns its address.
func (n *busyNode) start(node, app string, port uint32) string {
	const letters = "bcdfghjklmnpqrstvwxz"
	n.pods++
	name := fmt.Sprintf("%s-bbb%c%c", app, letters[n.pods/len(letters)], letters[n.pods%len(letters)])
	n.must(n.pod(node, "shop", name, byte(7+n.pods), map[string]string{"app": app}, &eventpb.NamedPort{Name: "http", Protocol: 6, Port: port}))
	return fmt.Sprint("10.0.0.", 7+n.pods)
}

// send records a connection, and its request if a proxy sees that.
func (n *busyNode) send(src, dst string, port uint16, request flows.Request) {
	view := n.Views[n.Newest()]
	n.verdicts.Follow(view)
	f := n.flow(n.Newest(), src, dst, port, true)
	q := verdict.Question{Protocol: 6, Port: port, TimeNS: n.now}
	q.From, _ = verdict.ParseParty(view, src)
	q.To, _ = verdict.ParseParty(view, dst)
	identity := func(p verdict.Party) uint32 {
		if p.Endpoint == nil {
			return abi.IdentityWorldIPv4
		}
		return p.Endpoint.Identity
	}
	f.SrcIdentity, f.DstIdentity = identity(q.From), identity(q.To)
	for d, p := range []verdict.Party{q.From, q.To} {
		f.Direction = abi.Direction(d)
		ask := func(q verdict.Question, f flows.Flow) *verdict.Side {
			side, err := n.verdicts.Side(policy.Direction(d), &q)
			if err != nil {
				n.t.Fatal(err)
			}
			if !side.Allowed {
				f.Verdict, f.Reason = flows.Dropped, abi.PolicyDefaultDeny
			}
			if p.Endpoint != nil && p.Endpoint.Node == "one" && src != dst {
				n.contexts.Describe(&f, view, q.From.Endpoint, q.To.Endpoint)
				n.details = append(n.details, f)
			}
			return side
		}
		side := ask(q, f)
		dnsProxied := request.IsDNS() && side.DNSRules != nil
		httpProxied := request.Method != "" && side.Requests != nil
		if side.Allowed && (dnsProxied || httpProxied) {
			content, flow := q, f
			content.Request, content.ServerName, content.DNSName = Asked(&request)
			flow.Request = request
			side = ask(content, flow)
		}
		if !side.Allowed {
			return
		}
	}
}

func get(path string) flows.Request {
	return flows.Request{Protocol: "http/1.1", Method: "GET", Host: "shop", Path: path, Query: flows.WithoutQuery}
}

func query(name string) flows.Request {
	return flows.Request{Protocol: flows.ProtocolDNS, Host: name, QueryType: typeA}
}

// summaries returns the rows that a store makes of the details.
func (n *busyNode) summaries() (rows []flows.Flow) {
	check := func(err error) {
		n.t.Helper()
		if err != nil {
			n.t.Fatal(err)
		}
	}
	dir := n.t.TempDir()
	file, err := os.Create(filepath.Join(dir, flows.FileName(1)))
	check(err)
	check(flows.NewWriter(file).Write(1, n.now, n.details))
	check(file.Close())
	changed := func(_, _ log.Revision) bool { return true }
	store, err := flows.Open(flows.Config{
		Dir: dir, MaxAge: math.MaxInt64, Logger: slog.New(slog.DiscardHandler), Changed: changed,
		AddNames: func(all []flows.Flow) { flows.AddNames(n.t.Context(), n, "one", all) },
	})
	check(err)
	stopped, stop := context.WithCancel(n.t.Context())
	stop()
	store.Run(stopped)
	check(os.Remove(file.Name()))
	check(store.ReadFinest(n.t.Context(), 1, n.now, func(f *flows.Flow) error { rows = append(rows, *f); return nil }, nil))
	check(store.Close())
	return rows
}

func drawRowPolicy(r *rand.Rand) string {
	name, app := pick(r, "p0", "p1", "p2"), pick(r, "web", "db")
	switch r.IntN(10) {
	case 0, 1:
		return podPolicy(name, app, "ingress: [{toPorts: [{ports: [{port: '80', protocol: TCP}], rules: {http: ["+
			pick(r, "{}", "{path: '/orders/.*'}", "{path: '/orders/1.*'}",
				"{path: '/orders/[0-9]'}, {path: /a}", "{path: /a}", "{path: /x7}", "{method: PUT}")+"]}}]}]")
	case 2, 3:
		return podPolicy(name, app,
			"egress: [{toEntities: [cluster]}, {toCIDR: ["+resolver+"/32], toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchPattern: '"+
				pick(r, "*", "*", "*.good.test", "n1*.good.test")+"'}]}}]}, {"+pick(r, toWorld, toAPI, toOther)+"}]")
	case 4:
		return "{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, " +
			"metadata: {name: net}, spec: {tier: Admin, priority: 1, " +
			"subject: {namespaces: {}}, egress: [{action: Deny, to: [{networks: [" +
			pick(r, "10.0.0.12/30", "10.0.0.17/32", "192.0.2.64/26") + "]}]}]}}"
	}
	return drawPolicy(r, "shop")
}

// live makes random changes and traffic, with floods of each kind.
func (n *busyNode) live() {
	r := n.random
	start := func() {
		n.start(pick(r, "one", "one", "two", "three"), pick(r, "web", "db"), pick[uint32](r, 80, 80, 8080))
	}
	for range 12 {
		start()
	}
	n.apply(drawRowPolicy(r))
	if r.IntN(2) == 0 { // the proxies see everything
		for i, app := range []string{"web", "db"} {
			n.apply(podPolicy(fmt.Sprint("p", i), app, "ingress: [{toPorts: [{ports: [{port: '80', protocol: TCP}], rules: {http: [{}]}}]}], "+
				"egress: [{toEntities: [all]}, {toCIDR: ["+resolver+"/32], toPorts: [{ports: [{port: '53'}], rules: {dns: [{matchPattern: '*'}]}}]}]"))
		}
	}
	for range 14 {
		pods := slices.Collect(n.Views[n.Newest()].Endpoints())
		pod := func() string { return pick(r, pods...).IPv4.String() }
		for range 60 {
			n.send(pod(), pod(), pick[uint16](r, 80, 8080), get(pick(r, "/a", "/b")))
		}
		a, b, flood := pick(r, pods...), pod(), r.IntN(8)
		for _, i := range r.Perm(220) {
			outside := netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}).String()
			switch flood {
			case 0:
				n.send(a.IPv4.String(), b, uint16(60+i), flows.Request{})
			case 1:
				n.send(outside, b, 80, get("/a"))
			case 2:
				n.send(b, outside, 80, flows.Request{})
			case 3:
				n.send(pod(), b, 80, get(fmt.Sprint("/orders/", i)))
			case 4:
				n.send(a.IPv4.String(), b, 80, get(fmt.Sprint("/x", i)))
			case 5:
				n.send(b, resolver, 53, query(fmt.Sprintf("n%d.good.test", i)))
			}
		}
		// One address has two names in turn. The log gets each after its first connection.
		for _, name := range []string{"api.good.test", "www.good.test"} {
			before := len(n.details)
			n.send(a.IPv4.String(), resolver, 53, query(name))
			if len(n.details) == before+2 && n.details[before+1].Verdict == flows.Forwarded {
				n.send(a.IPv4.String(), apiAddr, 443, flows.Request{})
				n.must(n.observe("shop", a.Ref.Name, name+".", n.now+10e9, apiAddr))
				n.send(a.IPv4.String(), apiAddr, 443, flows.Request{})
				n.now += 70e9
				n.forget("shop", a.Ref.Name, name+".", apiAddr)
			}
		}
		switch r.IntN(7) {
		case 0:
			start()
		case 1:
			if a.Revision == a.Created { // else the details judge its earlier flows with labels that no pod has any more
				n.remove("shop", a.Ref.Name)
			}
		case 2, 3:
			n.relabel("shop", a.Ref.Name, map[string]string{"app": a.Labels["app"], "tier": "gold"})
		default:
			n.apply(drawRowPolicy(r))
		}
	}
}

// rowsOutcome is the result of a replay: connections by their workloads, and then by their change.
type rowsOutcome struct {
	events    uint64
	changes   map[string]map[string]uint64
	undecided map[string][]string
}

func (n *busyNode) replay(a *Auditor, all []flows.Flow, what PolicyOverride) rowsOutcome {
	a.Past = n
	got, err := a.ReplayNode(n.t.Context(), NodeQuery{Record: &recording{flows: all}, ToNS: n.now, Node: "one", Override: what})
	if err != nil {
		n.t.Fatal(err)
	}
	out := rowsOutcome{changes: map[string]map[string]uint64{}, undecided: map[string][]string{}}
	for _, s := range got.Shares {
		out.events += s.Events
		for _, g := range slices.Concat(s.Groups, s.Undecided) {
			pair := fmt.Sprint(g.From, " to ", g.To, " at server: ", s.AtServer)
			if out.changes[pair] == nil {
				out.changes[pair] = map[string]uint64{}
			}
			out.changes[pair][fmt.Sprint(g.Is, g.Missing != nil, strings.HasPrefix(g.Reason, ifAppliedNow))] += g.Events
			for _, m := range g.Missing {
				if strings.Contains(m, " each ") {
					out.undecided[pair] = appendOnce(out.undecided[pair], m)
				}
			}
		}
	}
	return out
}

// For each pair of workloads, summaries give the changes and counts of the details, or say what they lack.
func TestSummariesGiveTheReplayOfDetails(t *testing.T) {
	t.Parallel()
	seen := map[string]int{}
	for seed := range *summarySeeds {
		n := newBusyNode(t, seed)
		n.live()
		rows := n.summaries()
		seen["details"] += len(n.details)
		seen["rows"] += len(rows)
		for range 12 {
			manifest := drawRowPolicy(n.random)
			what := PolicyOverride{Set: parse(t, manifest)}
			want, got := n.replay(&Auditor{}, n.details, what), n.replay(&Auditor{}, rows, what)
			for pair, missing := range got.undecided {
				delete(want.changes, pair)
				delete(got.changes, pair)
				seen["undecided"]++
				for _, m := range missing {
					seen[m]++
				}
			}
			seen["decided"] += len(got.changes)
			if diff := cmp.Diff(want.changes, got.changes); diff != "" || got.events != want.events {
				t.Errorf("seed %d, %d of %d events, with\n%s\n(-details +summaries)\n%s", seed, got.events, want.events, manifest, diff)
			}
		}
	}
	t.Log(seen)
	if seen["rows"] > seen["details"]/3 || seen["decided"] < 2*seen["undecided"] || seen[missingPorts]*seen[missingAddresses] == 0 {
		t.Errorf("the test proves little: %v", seen)
	}
}

func TestReplayInPartsEqualsOneReplay(t *testing.T) {
	t.Parallel()
	changes := 0
	for seed := range uint64(2) {
		n := newBusyNode(t, seed)
		n.live()
		for range 4 {
			what := PolicyOverride{Set: parse(t, drawRowPolicy(n.random))}
			want, got := n.replay(&Auditor{}, n.details, what), n.replay(&Auditor{partBytes: 40_000}, n.details, what)
			changes += len(want.changes)
			if diff := cmp.Diff(want.changes, got.changes); diff != "" || got.events != want.events {
				t.Errorf("seed %d, %d of %d events:\n%s", seed, got.events, want.events, diff)
			}
		}
	}
	if changes == 0 {
		t.Error("no policy has changed a verdict")
	}
}

// A coarse row is undecided only for the rules that can tell its flows apart.
func TestReplayOfCoarseRows(t *testing.T) {
	t.Parallel()
	n := newBusyNode(t, 0)
	client, server := n.start("one", "client", 80), n.start("one", "server", 80)
	n.apply(serverHTTP("{}") + "\n---\n" + egressRules("*", "toEntities: [all]}, {toEntities: [all]"))
	for i := range 220 {
		n.send(fmt.Sprint("192.0.2.", i), server, 80, get("/a"))
		n.send(client, server, 80, get(fmt.Sprint("/orders/", i)))
		n.send(client, resolver, 53, query(fmt.Sprintf("n%d.good.test", i)))
	}
	q := testRecordOf(n.summaries()...)
	deny := func(cidr string) string { return podPolicy("deny", "server", "ingressDeny: [{fromCIDR: ["+cidr+"]}]") }
	for manifest, want := range map[string]string{
		serverHTTP("{path: /a}, {path: '/orders/.*'}"):                            "",
		serverHTTP("{path: /a}"):                                                  "80 denied",
		serverHTTP("{path: /a}, {path: '/orders/.?'}"):                            missingPaths,
		deny("198.18.0.0/24"):                                                     "",
		deny("192.0.0.0/16"):                                                      "80 denied",
		deny("192.0.2.99/32"):                                                     missingAddresses,
		egressRules("*", "toEntities: [cluster]}, {toEntities: [all]"):            "",
		egressRules("n0.good.test", "toEntities: [cluster]}, {toEntities: [all]"): missingNames,
	} {
		if got := findings(t, n.memory, q, manifest); !strings.Contains(got, want) || (want == "" && got != "") {
			t.Errorf("%s: got %q, want %q", manifest, got, want)
		}
	}
}

// A row does not say which pods it has. One of them may have got other labels since.
func TestReplayOfARowWhosePodsHaveDiverged(t *testing.T) {
	t.Parallel()
	n := newBusyNode(t, 0)
	server := n.start("one", "server", 80)
	for range 3 {
		n.send(n.start("two", "client", 80), server, 80, flows.Request{})
	}
	q := testRecordOf(n.summaries()...)
	q.Node = "one"
	manifest := podPolicy("deny", "server",
		"enableDefaultDeny: {ingress: false}, ingressDeny: [{fromEndpoints: [{matchLabels: {tier: gold}}]}]")
	if got := findings(t, n.memory, q, manifest); got != "" {
		t.Errorf("before: %q", got)
	}
	n.must(n.relabel("shop", "client-bbbbg", map[string]string{"app": "client", "tier": "gold"}))
	if got := findings(t, n.memory, q, manifest); !strings.Contains(got, missingPods) {
		t.Errorf("after: %q", got)
	}
}

func TestASummaryKeepsEachNameOfAnAddress(t *testing.T) {
	t.Parallel()
	n := newBusyNode(t, 0)
	client := n.start("one", "client", 80)
	n.apply(egressRules("*", toWorld))
	for _, name := range []string{"api.good.test", "www.good.test"} {
		n.send(client, resolver, 53, query(name))
		n.must(n.observe("shop", "client-bbbbc", name+".", n.now+10e9, apiAddr))
		n.send(client, apiAddr, 443, flows.Request{})
		n.now += 70e9
		n.must(n.forget("shop", "client-bbbbc", name+".", apiAddr))
	}
	want := findings(t, n.memory, testRecordOf(n.details...), egressRules("*", toAPI))
	if got := findings(t, n.memory, testRecordOf(n.summaries()...), egressRules("*", toAPI)); got != want || want == "" {
		t.Errorf("got %q, want %q", got, want)
	}
}
