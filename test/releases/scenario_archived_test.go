package releases

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/x/version"
)

const (
	tierPolicies = `
apiVersion: policy.networking.k8s.io/v1beta1
kind: ClusterNetworkPolicy
metadata: {name: floor}
spec:
  tier: Admin
  priority: 10
  subject: {pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: db}}}}
  ingress:
  - {name: strangers, action: Deny, from: [{pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: stranger}}}}]}
  - {name: rest, action: Pass, from: [{namespaces: {}}]}
---
apiVersion: policy.networking.k8s.io/v1beta1
kind: ClusterNetworkPolicy
metadata: {name: fallback}
spec:
  tier: Baseline
  priority: 10
  subject: {namespaces: {}}
  egress: [{name: tests, action: Deny, to: [{networks: [203.0.113.0/24]}]}]
`
	poolAndServices = `
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: lan}
spec: {blocks: [{start: 192.0.2.200, stop: 192.0.2.201}]}
---
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata: {name: lan}
spec: {loadBalancerIPs: true, interfaces: ["^eth0$"]}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop, annotations: {lbipam.cilium.io/ips: 192.0.2.201}}
spec: {type: LoadBalancer, selector: {app: db}, ports: [{port: 80}]}
`
	// bgpObjects has a placeholder for the selector of nodes.
	bgpObjects = `
apiVersion: cilium.io/v2
kind: CiliumBGPClusterConfig
metadata: {name: rack}
spec:
  nodeSelector: %s
  bgpInstances:
  - {name: main, localASN: 65001, peers: [{name: router, peerAddress: 192.0.2.254, peerASN: 65000, peerConfigRef: {name: router}}]}
---
apiVersion: cilium.io/v2
kind: CiliumBGPPeerConfig
metadata: {name: router}
spec: {families: [{afi: ipv4, safi: unicast, advertisements: {matchLabels: {to: router}}}]}
---
apiVersion: cilium.io/v2
kind: CiliumBGPAdvertisement
metadata: {name: balancers, labels: {to: router}}
spec:
  advertisements:
  - {advertisementType: Service, service: {addresses: [LoadBalancerIP]}, selector: {}, attributes: {communities: {standard: ["65001:100"]}}}
---
apiVersion: cilium.io/v2
kind: CiliumBGPNodeConfigOverride
metadata: {name: n2}
spec: {bgpInstances: [{name: main, routerID: 192.0.2.22}]}
`
)

// playArchived is the life of a voter and a worker that keep an archive. They have policies in tiers, and services with
// addresses from a pool, which are announced by ARP and for a while by BGP.
func playArchived(w *mixedCluster, _, binary string) (*recording, []question) {
	r := &recording{Archive: true}
	w.Must(os.Mkdir(filepath.Join(w.Dir, archiveDir), 0o700))
	start := func(name string, flags ...string) *testcluster.Machine {
		always := []string{"--dns-proxy=off", "--bpf-lb-sock=false"}
		r.Machines = append(r.Machines, storedMachine{name, always})
		m := w.AddMachine(name)
		w.start(m, binary, slices.Concat(always, smallFiles, w.archiveFlags(r), flags)...)
		return m
	}
	n1 := start("n1")
	n2 := start("n2", append(strings.Fields(w.VarveLine(n1, "token create"))[2:], "--voter=false")...)

	w.VarveLine(n1, "namespace apply shop --labels team=sales")
	web, stranger, db := w.run(n1, "web"), w.run(n1, "stranger"), w.run(n2, "db")
	w.apply(n1, "policy", shopPolicies+"---"+tierPolicies)
	w.apply(n1, "service", poolAndServices)
	w.Eventually("an owner of the address", func(context.Context) error {
		if out := w.VarveLine(n1, "log read -o json"); !strings.Contains(out, "addressesMoved") {
			return fmt.Errorf("the log has:\n%s", out)
		}
		return nil
	})
	w.apply(n1, "service", fmt.Sprintf(bgpObjects, "{}"))
	announced := w.revision(n1)
	w.apply(n1, "service", fmt.Sprintf(bgpObjects, "{matchLabels: {rack: none}}")) // the tests have no router
	w.reaches(web, port80(db.IPv4))
	w.blocked(stranger, port80(db.IPv4))
	w.observed(n2, "DROPPED")
	saved := w.saveSnapshot(n1)
	w.VarveLine(n1, "service delete shop/db")
	w.notes(n1)
	last := w.finish(n1)
	w.archived(n1, fmt.Sprint("audit at ", last))
	n2.Agent.Stop() // each sends its last flows
	n1.Agent.Stop()

	fill := strings.NewReplacer("ANNOUNCED", fmt.Sprint(announced), "SAVED", fmt.Sprint(saved), "LAST", fmt.Sprint(last),
		"END", time.Now().UTC().Format(time.RFC3339Nano)).Replace
	return r, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile, archiveDir}, fill(`
			log read --to LAST
			audit at SAVED
			audit at LAST --tables n2
			policy list --at SAVED
			service get 192.0.2.200 --at SAVED
			bgp routes n2 --at ANNOUNCED`)),
		questionsTo([]string{"n1", archiveDir}, fill(`
			audit why --from shop/stranger --to shop/db --port 80 --at SAVED
			audit why --from shop/web --to shop/db --port 80 --at SAVED
			audit why --from shop/web --to 203.0.113.7 --port 80 --at LAST
			policy get clnp/floor --at LAST
			service list --at SAVED
			service edge list --at LAST`)),
		questionsTo([]string{"n1"}, fill("audit verify --until SAVED")),
		questionsTo([]string{archiveDir}, "audit verify"),
		questionsTo([]string{"n2", "n2/state"}, fill("observe --until END")),
		questionsTo([]string{archiveDir}, fill("observe --log-node n2 --until END")),
		questionsTo([]string{"n1/state", exportFile, archiveDir}, "log verify"),
	)
}

// archived waits until a command succeeds with the cluster's archive, and verifies the archive.
func (w *mixedCluster) archived(m *testcluster.Machine, command string) {
	w.Helper()
	for _, command := range []string{command, "log verify"} {
		w.Eventually(command+" with the archive", func(ctx context.Context) error {
			if a, said := w.ask(m.Binary, "UTC", question{Command: command + " --log " + archiveDir}); a.ExitCode != 0 {
				return fmt.Errorf("exit code %d: %v %s", a.ExitCode, a.Output, said)
			}
			return nil
		})
	}
}

// An agent without any state continues the archive of a release. Services keep their addresses, and tiers hold.
func TestStartFromAnArchive(t *testing.T) {
	t.Parallel()
	for _, release := range version.Releases() {
		if scenarios(release)["archived"] == nil {
			continue
		}
		t.Run(release, func(t *testing.T) {
			t.Parallel()
			w := newMixedCluster(t)
			r := w.open(archivePath(release, "archived"))
			m := w.AddMachine("n3")
			w.start(m, today, append(w.archiveFlags(r), r.Machines[0].Flags...)...)
			if out := w.VarveLine(m, "service get 192.0.2.200"); !strings.Contains(out, "shop/web") {
				t.Errorf("shop/web has lost its address:\n%s", out)
			}
			web, stranger, db := w.run(m, "web"), w.run(m, "stranger"), w.run(m, "db")
			w.reaches(web, port80(db.IPv4))
			w.blocked(stranger, port80(db.IPv4))
			w.archived(m, "endpoint get shop/db --log-node n3")
			w.compare(r, func(a *answer) bool {
				return strings.HasPrefix(a.Command, "audit at") && strings.HasSuffix(a.Command, archiveDir)
			})
		})
	}
}
