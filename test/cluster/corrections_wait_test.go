package cluster

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/x/version"
)

// One policy would begin to deny a job that has ended, and another one a session that is older than itself. Nothing that
// runs gets another verdict, so only the flows and the sockets show that.
func TestUpgradeNamesTheConnectionsThatItWouldCut(t *testing.T) {
	t.Parallel()
	w := newTestCluster(t)
	n1, admin := w.machine("n1"), w.AddMachine("admin")
	n1.Binary = testbin.Release(t, version.LastRelease())
	w.Start(n1)
	w.EchoTCP(n1.NS, 22, n1.Addr)
	ssh := netip.AddrPortFrom(n1.Addr, 22)
	session, err := admin.NS.DialTCP(t.Context(), ssh)
	w.Must(err)
	defer session.Close()
	job := w.Connect(n1, "job", "job")
	w.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: job}, spec: {
		endpointSelector: {matchLabels: {app: job}}, egress: [{toEntities: [all]}], egressDeny: [{toCIDR: [`+n1.Addr.String()+`/32]}]}}`,
		`{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: hosts},
		spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]}]}}`)
	w.Must(job.ExchangeTCP(ssh, 5*time.Second))
	w.Prints(n1, "observe", "default/job")

	w.restartWith("", n1)
	w.PrintsMatch(n1, `cidrs-of-nodes waits for an admin, because default/job -> node n1 \(`, "status", "--verbose")
	w.PrintsMatch(n1, `default/job -> node n1 .* would be denied \(cnp/default/job\)`, "cluster", "corrections")
	w.Varve(n1, "endpoint", "delete", "job")
	w.PrintsMatch(n1, "is finished", "cluster", "upgrade", "finish")
	w.PrintsMatch(n1, "because the recorded flows default/app=job -> node n1 on 22/tcp would be denied", "status", "--verbose")
	w.PrintsMatch(n1, "because the recorded flows world -> node n1 on 22/tcp would be denied", "status", "--verbose")
	w.PrintsMatch(n1, "an open connection", "audit", "replay", "--correction", "strict-host-firewall")
	waits := []fsm.Correction{fsm.CorrectionStrictHostFirewall, fsm.CorrectionCIDRsOfNodes}
	w.corrected(n1, slices.DeleteFunc(fsm.Corrections(), func(x fsm.Correction) bool { return slices.Contains(waits, x) })...)

	w.Varve(n1, "cluster", "corrections", "enable", "cidrs-of-nodes")
	w.Apply(n1, "policy", `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: ssh},
		spec: {nodeSelector: {}, ingress: [{fromEntities: [world], toPorts: [{ports: [{port: "22", protocol: TCP}]}]}]}}`)
	w.corrected(n1, fsm.Corrections()...)
}
