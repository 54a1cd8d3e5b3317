package blame

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

const (
	admitting = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: db, namespace: shop},
  spec: {podSelector: {matchLabels: {app: db}},
    ingress: [{from: [{podSelector: {matchExpressions: [{key: app, operator: In, values: [APPS]}]}}], ports: [{port: 8080}]}]}}`
	frontService = `{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop},
  spec: {type: NodePort, clusterIP: 10.96.0.9, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}}`
)

// reachCluster has the pods web, idle and tool on n1, and db on the worker n2.
type reachCluster struct {
	*sharedCluster
	t  *testing.T
	db netip.AddrPort
}

func (c reachCluster) admit(apps string) string {
	return revisionRE.FindStringSubmatch(c.Apply(c.n1, policies, strings.Replace(admitting, "APPS", apps, 1)))[1]
}

func (c reachCluster) dial(want bool, from *testns.NS, to netip.AddrPort) {
	testwait.True(c.t, fmt.Sprint("a connection that works: ", want), func() bool { return want == (httpGet(c.t.Context(), from, to) == nil) })
}

// output runs `audit reach`, whatever it could not see.
func (c reachCluster) output(args ...string) string {
	cmd := c.n1.NS.Command(c.t.Context(), binary, append([]string{"audit", "reach"}, args...)...)
	cmd.Env = []string{"VARVE_SOCKET=" + c.n1.Socket()}
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if len(out) == 0 {
		c.t.Fatal(args, err, stderr.String())
	}
	return string(out)
}

func (c reachCluster) reach(args ...string) *varvev1.ListReachResponse {
	r := new(varvev1.ListReachResponse)
	c.Must(protojson.Unmarshal([]byte(c.output(append(args, "-o", "json")...)), r))
	return r
}

func rowsFrom(r *varvev1.ListReachResponse, client string) []*varvev1.ReachRow {
	return slices.DeleteFunc(slices.Clone(r.Rows), func(row *varvev1.ReachRow) bool { return row.From.Name != client })
}

// The rows say what real packets could do, and what they did.
func TestWhoCouldReachTheDatabase(t *testing.T) {
	t.Parallel()
	k := testcluster.NewKitOf(t, binary)
	k.Settings = testcluster.BusyMachine + "bpf-lb-sock: false\ndns-proxy: \"off\"\n"
	c := reachCluster{sharedCluster: &sharedCluster{Kit: k, n1: k.AddMachine("n1"), n2: k.AddMachine("n2")}, t: t}
	outside := k.AddMachine("outside")
	k.Start(c.n1)
	k.Start(c.n2, k.Invitation(c.n1, "--worker")...)
	first := c.admit("web, idle")
	k.Apply(c.n1, services, frontService)
	web, tool := k.Connect(c.n1, "shop/web-0", "web"), k.Connect(c.n1, "shop/tool", "tool")
	k.Connect(c.n1, "shop/idle", "idle")
	db := k.Connect(c.n2, "shop/db-0", "db")
	c.db = netip.AddrPortFrom(db.Addrs()[0], 8080)
	c.serve(db.NS, 8080)
	c.serve(web.NS, 8080)
	c.dial(true, outside.NS, netip.AddrPortFrom(c.n1.Addr, 30080))
	c.dial(true, web.NS, c.db)
	c.dial(false, tool.NS, c.db)
	opened := c.admit("web, idle, tool")
	c.dial(true, tool.NS, c.db)
	closed := c.admit("web, idle")
	c.dial(false, tool.NS, c.db)

	r := c.reach("--to", "shop/db", "--since", "90d")
	for client, isRight := range map[string]func(*varvev1.ReachRow) bool{
		"shop/web": func(row *varvev1.ReachRow) bool {
			return row.Closed == nil && row.Use.Connections > 0 && fmt.Sprint(row.Rules[0].Revision) == first
		},
		"shop/idle": func(row *varvev1.ReachRow) bool { return row.Use.Complete && row.Use.LastUnixNs == 0 },
		"shop/tool": func(row *varvev1.ReachRow) bool {
			byTheChanges := fmt.Sprint(row.OpenedBy.Revision, row.ClosedBy.Revision) == opened+" "+closed
			return byTheChanges && row.OpenedBy.Actor != "" && row.Use.Connections > 0
		},
	} {
		if rows := rowsFrom(r, client); len(rows) != 1 || rows[0].Ports != "8080/TCP" || !isRight(rows[0]) {
			t.Errorf("%s has the rows %v", client, rows)
		}
	}
	if len(r.Rows) != 4 || len(rowsFrom(r, "host")) != 1 || len(r.Doubts) > 0 {
		t.Errorf("want the rows of three clients and of the host, and no doubt: %v", r)
	}
	r = c.reach("--from", "world", "--to", "shop/db", "--hops", "3")
	byNodePort := func(p *varvev1.ReachPath) bool {
		entry := r.Rows[p.Rows[0]]
		return len(p.Rows) == 2 && entry.Via.Port == 30080 && entry.Use.Connections > 0
	}
	if !slices.ContainsFunc(r.Paths, byNodePort) {
		t.Errorf("no used path leads through the node port: %v", r)
	}
	k.Prints(c.n1, "audit reach --to shop/db", "never", "root ("+closed+")", "changed policy shop/db", "4 rows from")
	k.Prints(c.n1, "audit reach --from world --to shop/db --hops 3", "0.0.0.0/0 -> shop/web -> shop/db", "by node port 30080")
	k.Prints(c.n1, "audit reach --to shop/dbb", "no pod has matched shop/dbb")
	k.Prints(c.n1, "audit reach --to service:shop/web --port 80", "by node port 30080")
	k.Prints(c.n1, "audit reach --to service:shop/web --port 8080", "no pod was behind this port of service:shop/web")
	k.Prints(c.n1, "audit reach --from shop/tool --to 10.96.0.9", "ask about service:shop/web")
	c.violate()
	c.closeLate(tool)
	c.compareDocuments()
}

// violate opens the database against an assertion, and runs the undo that varve offers.
func (c reachCluster) violate() {
	c.Varve(c.n1, "apply", c.File("assertion.yaml", `{apiVersion: varve.net/v1alpha1, kind: Assertion,
  metadata: {name: db-clients, namespace: shop}, spec: {expect: only, from: [web, idle], to: db}}`))
	c.Varve(c.n2, "assertion", "check")
	cause := c.admit("web, idle, tool")
	c.Prints(c.n2, "status", "violated: shop/db-clients (shop/tool -> shop/db)")
	c.Varve(c.n2, "status", "--wait=10s")
	c.Prints(c.n1, "assertion check", "root ("+cause+")", "To end a violation of shop/db-clients: varve undo "+cause)
	c.Varve(c.n1, "undo", cause, "--yes")
	c.Varve(c.n1, "assertion", "check")
	c.Prints(c.n1, "assertion check --since 1h", "1 assertion violated", "shop/tool")
	c.violateEitherWay()
}

// violateEitherWay makes a change whose undo would end one violation, and bring another.
func (c reachCluster) violateEitherWay() {
	c.Varve(c.n1, "apply", c.File("assertion.yaml", `{apiVersion: varve.net/v1alpha1, kind: Assertion,
  metadata: {name: not-idle, namespace: shop}, spec: {expect: never, from: idle, to: db}}`))
	cause := c.admit("web, tool")
	if out, _ := c.n1.Varve(c.Context(), "assertion", "check"); !strings.Contains(out, "("+cause+")") || strings.Contains(out, "varve undo") {
		c.t.Errorf("want the cause, and no undo:\n%s", out)
	}
	c.Varve(c.n1, "assertion", "delete", "shop/not-idle")
	c.admit("web, idle")
}

// compareDocuments makes the auditor's document from the cluster, and from an export with the same head.
func (c reachCluster) compareDocuments() {
	head, file := c.File("head", c.Varve(c.n1, "log", "head")), c.File("log.varve", "")
	status, err := c.n1.Status(c.Context())
	c.Must(err)
	c.Varve(c.n1, "log", "export", "-f", file, "--force")
	for _, format := range []string{"html", "csv"} {
		args := []string{"--from", "shop/tool", "--to", "shop/db", "--until", fmt.Sprint(status.Revision), "-o", format, "--witness", head}
		live, archived := c.output(args...), c.output(append(args, "--log", file)...)
		for _, want := range []string{"n2 confirmed it only at", "only web, idle may reach db", "could connect", "varvehead1", "sets policy"} {
			if !strings.Contains(live, want) || !strings.Contains(archived, want) {
				c.t.Errorf("a document lacks %q:\n%s\n%s", want, live, archived)
			}
		}
		c.Varve(c.n1, "log", "verify", "--log", file, "--witness", c.File("document", live))
	}
}

// closeLate closes a row while the server's node does not follow the log.
func (c reachCluster) closeLate(tool *testcluster.Container) {
	opened := c.admit("web, idle, tool")
	c.dial(true, tool.NS, c.db)
	c.Must(c.n2.Pause(true))
	c.admit("web, idle")
	c.Prints(c.n1, "audit reach --to shop/db --at now", "node n2 has not confirmed")
	c.dial(true, tool.NS, c.db)
	c.Must(c.n2.Pause(false))
	c.dial(false, tool.NS, c.db)
	c.Prints(c.n1, "log read --stream note/varve/lag", "n2 no longer lags")
	rows := rowsFrom(c.reach("--from", "shop/tool", "--to", "shop/db", "--since", opened), "shop/tool")
	if len(rows) != 1 || len(rows[0].Late) != 1 || rows[0].Late[0].Node != "n2" {
		c.t.Errorf("want one row that n2 has closed late: %v", rows)
	}
}
