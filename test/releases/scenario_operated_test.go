package releases

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
)

const (
	// correctedPolicies depend on the corrections exact-peers and l7-without-isolation.
	correctedPolicies = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: negative, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: db}}
  ingress:
  - fromEndpoints: [{matchExpressions: [{key: io.kubernetes.pod.namespace, operator: NotIn, values: [shop]}]}]
  - toPorts: [{ports: [{port: "81", protocol: TCP}]}]
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: visible, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: far}}
  enableDefaultDeny: {ingress: false}
  ingress: [{toPorts: [{ports: [{port: "8080", protocol: TCP}], rules: {http: [{path: /items}]}}]}]
`
	// correctedServices depend on pools-around-nodes, service-limits and direct-server-return.
	correctedServices = `
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: lan}
spec: {blocks: [{start: 192.0.2.1, stop: 192.0.2.20}]}
---
apiVersion: v1
kind: Service
metadata:
  name: far
  namespace: shop
  annotations: {service.cilium.io/src-ranges-policy: deny, service.cilium.io/forwarding-mode: dsr}
spec:
  type: LoadBalancer
  externalIPs: [203.0.113.80]
  loadBalancerSourceRanges: [198.51.100.0/24]
  selector: {app: far}
  ports: [{port: 80}]
`
)

// playOperated is the life of a cluster whose operators delegate, revert and restore changes, and rotate the CA. Its worker
// has IPsec keys from its certificate, and dies. Only the voter is stored.
func playOperated(w *mixedCluster, _, binary string) (*recording, []question) {
	flags := []string{"--dns-proxy=off", "--bpf-lb-sock=false", "--bpf-lb-mode=hybrid", "--bpf-ct-timeout-regular-tcp=2s"}
	r := &recording{Archive: true, LostPeer: true, Machines: []storedMachine{{"n1", flags}}}
	w.Must(os.Mkdir(filepath.Join(w.Dir, archiveDir), 0o700))
	n1, n2 := w.AddMachine("n1"), w.AddMachine("n2")
	w.in(n1.NS, "ip route replace default via 192.0.2.3")
	w.start(n1, binary, slices.Concat(flags, smallFiles, w.archiveFlags(r))...)
	w.rotateBesideACluster(n1, binary, flags)
	// Only one node encrypts, so the kernel needs no ESP.
	worker := []string{"--enable-ipsec", "--ipsec-key-source=certificates", "--encrypt-node"}
	w.start(n2, binary, slices.Concat(flags, worker, strings.Fields(w.VarveLine(n1, "token create"))[2:])...)
	w.logHas(n1, `"publicKey"`, `"exempt"`, `"gateways"`, `"lbMode"`)

	web, db := w.run(n1, "web"), w.run(n1, "db")
	w.run(n2, "far")
	w.apply(n1, "service", correctedServices)
	w.applyAsDelegate(n1, correctedPolicies)
	w.apply(n1, "policy", shopPolicies)
	good := w.revision(n1)
	w.dropUntracked(n1, web, db)

	deleted := strings.Fields(w.VarveLine(n1, "policy delete cnp/shop/guard"))
	broken := deleted[len(deleted)-1]
	w.VarveLine(n1, "log revert "+broken)
	w.VarveLine(n1, "service delete shop/far")
	w.VarveLine(n1, "service edge delete CiliumLoadBalancerIPPool/lan")
	w.VarveLine(n1, fmt.Sprint("snapshot restore --all --at ", good))

	n2.Agent.Kill()
	w.Must(n2.Plug(false))
	w.logHas(n1, `"dead":true`, `"reverts"`, "ROLE_DELEGATE")
	saved := w.saveSnapshot(n1)
	w.VarveLine(n1, "node remove n2")
	w.notes(n1)
	last := w.finish(n1)
	w.archived(n1, fmt.Sprint("audit at ", last))
	n1.Agent.Stop()

	fill := strings.NewReplacer("GOOD", fmt.Sprint(good), "BROKEN", broken, "SAVED", fmt.Sprint(saved), "LAST", fmt.Sprint(last),
		"END", time.Now().UTC().Format(time.RFC3339Nano)).Replace
	return r, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile, archiveDir}, fill(`
			log read --to LAST
			audit at SAVED
			audit at SAVED --tables n1`)),
		questionsTo([]string{"n1"}, fill(`
			audit at GOOD --tables n2
			audit diff GOOD SAVED
			audit why --from shop/web --to shop/db --port 80 --at BROKEN
			policy verdict --from 203.0.113.7 --to shop/db --port 80 --at GOOD
			policy verdict --from shop/web --to shop/far --port 8080 --path /other --at GOOD
			policy verdict --from 198.51.100.7 --to 203.0.113.80 --port 80 --at GOOD
			service get shop/far --at SAVED
			certificate list --at SAVED
			audit verify --until SAVED`)),
		questionsTo([]string{"n1", "n1/state", archiveDir}, fill("observe --until END")),
		questionsTo([]string{"n1/state", exportFile, archiveDir}, "log verify"),
		[]question{{Command: "snapshot inspect " + snapshotFile}},
	)
}

// logHas waits until the JSON of the log has each text, apart from spaces.
func (w *mixedCluster) logHas(m *testcluster.Machine, texts ...string) {
	w.Helper()
	w.Eventually("the events at "+m.Name, func(context.Context) error {
		events := strings.ReplaceAll(w.VarveLine(m, "log export --format json"), " ", "")
		for _, text := range texts {
			if !strings.Contains(events, text) {
				return fmt.Errorf("none has %s", text)
			}
		}
		return nil
	})
}

// rotateBesideACluster connects another cluster while that rotates its CA. Then m's cluster replaces its own CA.
func (w *mixedCluster) rotateBesideACluster(m *testcluster.Machine, binary string, flags []string) {
	w.Helper()
	e1 := w.AddMachine("e1")
	east := []string{"--cluster-name=east", "--cluster-pool-ipv4-cidr=10.9.0.0/16", "--cluster-pool-ipv6-cidr=fd00:9::/48"}
	w.start(e1, binary, slices.Concat(flags, east)...)
	w.VarveLine(e1, strings.TrimPrefix(w.VarveLine(m, "clustermesh invite"), "varve "))
	w.connected(m)
	w.VarveLine(e1, "cluster rotate-ca")
	w.logHas(m, `"replacesAuthority"`)
	w.VarveLine(m, "clustermesh disconnect east")
	e1.Agent.Stop()
	w.VarveLine(m, "cluster rotate-ca")
	w.VarveLine(m, "cluster retire-ca --force")
}

// applyAsDelegate applies policies with a certificate for the namespace shop.
func (w *mixedCluster) applyAsDelegate(m *testcluster.Machine, manifest string) {
	w.Helper()
	credential, file := filepath.Join(w.Dir, "ci.pem"), filepath.Join(w.Dir, "delegated.yaml")
	w.Must(os.WriteFile(file, []byte(manifest), 0o600))
	w.VarveLine(m, "certificate create shop-ci --policies-in shop --notes-in deploy/shop -o "+credential)
	w.in(m.NS, fmt.Sprintf("env VARVE_CREDENTIAL=%s %s --server %s policy apply %s", credential, m.Binary, m.Addr, file))
}

// dropUntracked lets a server send on a connection that conntrack has forgotten. A policy must isolate the client.
func (w *mixedCluster) dropUntracked(m *testcluster.Machine, client, server *testcluster.Container) {
	w.Helper()
	at := netip.AddrPortFrom(server.IPv4, 81)
	l := w.Listen(server.NS, "tcp", at.String())
	defer l.Close()
	dialled, err := client.DialTCP(w.Context(), at)
	w.Must(err)
	defer dialled.Close()
	w.Must(dialled.(*net.TCPConn).SetKeepAlive(false))
	accepted, err := l.Accept()
	w.Must(err)
	defer accepted.Close()
	w.observed(m, "no conntrack entry") // the server's first keepalive, after 15 seconds
}
