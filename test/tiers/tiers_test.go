package tiers

import (
	"context"
	"fmt"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/x/netns"
)

// tiered returns a ClusterNetworkPolicy for the containers of one app.
func tiered(name, tier, app, rules string) string {
	return fmt.Sprintf(`apiVersion: policy.networking.k8s.io/v1beta1
kind: ClusterNetworkPolicy
metadata: {name: %s}
spec:
  tier: %s
  priority: 10
  subject: {pods: {podSelector: {matchLabels: {app: %s}}}}
  %s`, name, tier, app, rules)
}

// team is what the owners of db want: web may use the ports 80 and 82, and never 81.
const team = `apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: team}
spec:
  podSelector: {matchLabels: {app: db}}
  ingress: [{from: [{podSelector: {matchLabels: {app: web}}}], ports: [{port: 80}, {port: 82}]}]
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: never}
spec:
  endpointSelector: {matchLabels: {app: db}}
  ingressDeny: [{fromEndpoints: [{}], toPorts: [{ports: [{port: "81"}]}]}]`

var guard = tiered("guard", "Admin", "db", `ingress:
  - {name: closed, action: Deny, from: [{namespaces: {}}], protocols: [{tcp: {destinationPort: {number: 80}}}]}
  - {name: open, action: Accept, from: [{namespaces: {}}], protocols: [{tcp: {destinationPort: {number: 81}}}]}
  - {name: theirs, action: Pass, from: [{namespaces: {}}], protocols: [{tcp: {destinationPort: {range: {start: 82, end: 83}}}}]}
  - {name: rest, action: Deny, from: [{namespaces: {}}]}`)

// An administrator uses all that tiers offer, step by step.
func TestTiers(t *testing.T) {
	t.Parallel()
	w := newTwoNodes(t)
	web, db := w.container(w.n1, "web"), w.container(w.n2, "db")
	admin(w, web, db)
	baseline(w, web, db)
	addresses(w, web, db)
	names(w, web)
	recovery(w, web, db)
}

// admin: the Admin tier comes before the team's policies, and the tools say so.
func admin(w *twoNodes, web, db party) {
	before := w.apply(team)
	w.passes(web, db, 80, "np/default/team")
	w.drops(web, db, 81, "cnp/default/never")
	w.Prints(w.n2, "audit replay --since 1h "+w.file(guard), `Admin Deny "closed"`, `Admin Accept "open"`)

	open, err := web.ns.DialTCP(w.Context(), netip.AddrPortFrom(db.addr, 80))
	w.Must(err)
	defer open.Close()
	w.apply(strings.Replace(guard, "{name: guard}", "{name: guard, annotations: {policy.varve.net/audit-mode: Enabled}}", 1))
	w.Must(netns.RoundTrip(open, "in audit mode", patience))
	w.Must(web.ns.ExchangeTCP(netip.AddrPortFrom(db.addr, 80), patience))
	w.Prints(w.n1, "policy verdict"+question(web, db, 80), "audited  ", `Admin Deny "closed"`)
	w.Prints(w.n2, "observe --verdict AUDIT --last 20", "clnp/guard")

	enforced := w.apply(guard)
	if netns.RoundTrip(open, "enforced", silence) == nil {
		w.Error("the open connection has survived the Deny")
	}
	w.drops(web, db, 80, `clnp/guard ingress[0] (Admin Deny "closed")`)
	w.passes(web, db, 81, `clnp/guard ingress[1] (Admin Accept "open")`)
	w.passes(web, db, 82, `clnp/guard ingress[2] (Admin Pass "theirs")`, "np/default/team")
	w.drops(web, db, 83, `Admin Pass "theirs"`, "default deny")
	w.Prints(w.n1, fmt.Sprint("policy verdict", question(web, db, 80), " --at ", before), "allowed  ", "np/default/team")
	w.Prints(w.n1, "audit why -o wide"+question(web, db, 80), `Admin Deny "closed"`,
		fmt.Sprint("from allowed to denied by revision ", enforced))
	w.Prints(w.n1, "audit why -o wide"+question(web, db, 82), `Admin Pass "theirs"`, "np/default/team")
	w.Prints(w.n1, "audit why -o wide"+question(web, db, 83), `Admin Pass "theirs"`, "default deny")
	w.Prints(w.n2, "observe --verdict DROPPED --last 20", `Admin Deny "closed"`)
}

// baseline: the Baseline tier decides only for containers that no other policy isolates.
func baseline(w *twoNodes, web, db party) {
	const closed = "ingress: [{action: Deny, from: [{namespaces: {}}]}]"
	w.passes(db, web, 80)
	w.apply(tiered("last-web", "Baseline", "web", closed), tiered("last-db", "Baseline", "db", closed))
	w.drops(db, web, 80, "clnp/last-web ingress[0] (Baseline Deny)")
	w.passes(web, db, 82, "np/default/team")
	w.VarveLine(w.n1, "policy delete clnp/last-web")
	w.settle()
	w.passes(db, web, 80)
}

// addresses: networks match containers and nodes, and nodes are selected by their labels.
func addresses(w *twoNodes, web, db party) {
	n1, n2 := w.machine(w.n1), w.machine(w.n2)
	w.apply(tiered("ranges", "Admin", "web", fmt.Sprintf(`egress:
  - {action: Deny, to: [{networks: [%s/32, 192.0.2.0/24]}], protocols: [{tcp: {destinationPort: {number: 82}}}]}
  - {action: Deny, to: [{nodes: {matchLabels: {role: worker}}}], protocols: [{tcp: {destinationPort: {number: 83}}}]}`, db.addr)))
	for _, to := range []party{db, n1, n2} {
		w.drops(web, to, 82, "clnp/ranges egress[0]")
		w.passes(web, to, 81)
	}
	w.drops(web, n2, 83, "clnp/ranges egress[1]")
	w.passes(web, n1, 83)

	fromNodes := func(role string) string {
		return `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: nodes}, spec: {endpointSelector: {matchLabels: {app: db}},
  ingress: [{fromNodes: [{matchLabels: {role: ` + role + `}}]}]}}`
	}
	w.apply(fromNodes("worker"))
	w.drops(n1, db, 80, "default deny")
	w.apply(fromNodes("control"))
	w.passes(n1, db, 80, "cnp/default/nodes")
}

// names: a list of allowed DNS names comes before a Deny of all addresses.
func names(w *twoNodes, web party) {
	outside := w.machine(w.outside)
	w.ServeDNS(outside.ns, outside.addr, testdns.HasAddress(outside.addr))
	ask := func(name string) {
		w.Eventually("an answer for "+name, func(context.Context) error {
			answer, err := testdns.Ask(web.ns, "udp", outside.addr, name)
			if err == nil && len(answer.Answer) == 0 {
				return fmt.Errorf("no address in %v", answer)
			}
			return err
		})
	}
	w.passes(web, outside, 80)
	w.apply(tiered("ranges", "Admin", "web", `egress:
  - {action: Accept, to: [{networks: [0.0.0.0/0]}], protocols: [{udp: {destinationPort: {number: 53}}}]}
  - {name: list, action: Accept, to: [{domainNames: ["*.example.com"]}], protocols: [{tcp: {destinationPort: {number: 80}}}]}
  - {name: rest, action: Deny, to: [{networks: [0.0.0.0/0]}]}`))
	ask("example.org.")
	w.drops(web, outside, 80, `Admin Deny "rest"`)
	w.Prints(w.n1, "audit why -o wide"+question(web, outside, 80), `Admin Deny "rest"`)
	ask("a.b.example.com.")
	w.passes(web, outside, 80, `Admin Accept "list"`)
	w.drops(web, outside, 81, `Admin Deny "rest"`)
	w.Prints(w.n1, "policy verdict --from web --to a.b.example.com --port 80/tcp", "allowed  ", `Admin Accept "list"`)
	w.Prints(w.n1, "policy verdict --from web --to example.com --port 80/tcp", "denied  ", `Admin Deny "rest"`)
	w.Prints(w.n1, "audit why -o wide"+question(web, outside, 80), `Admin Accept "list"`, "a.b.example.com")
	w.Prints(w.n1, "observe --to-ip "+outside.name+" --last 20", `Admin Accept "list"`, `Admin Deny "rest"`)
	w.Prints(w.n1, "audit replay --since 1h "+
		w.file(tiered("ranges", "Admin", "web", `egress: [{action: Deny, to: [{networks: [0.0.0.0/0]}]}]`)), "clnp/ranges")
	w.verify()
	w.VarveLine(w.n1, "policy delete clnp/ranges")
	w.settle()
	w.passes(web, outside, 81)
}

// recovery: tiers survive a restart, and come back with a snapshot.
func recovery(w *twoNodes, web, db party) {
	snapshot := filepath.Join(w.TempDir(), "before.varve")
	w.VarveLine(w.n1, "snapshot save -f "+snapshot)
	w.n2.Agent.Kill()
	w.Must(w.n2.Restart())
	w.settle()
	w.passes(web, db, 81, `Admin Accept "open"`)
	w.drops(web, db, 80, `Admin Deny "closed"`)

	w.VarveLine(w.n1, "policy delete clnp/guard")
	w.settle()
	w.passes(web, db, 80, "np/default/team")
	w.drops(web, db, 81, "cnp/default/never")

	w.VarveLine(w.n1, "snapshot restore "+snapshot)
	w.settle()
	w.drops(web, db, 80, `Admin Deny "closed"`)
	w.passes(web, db, 81, `Admin Accept "open"`)
	w.verify()
}
