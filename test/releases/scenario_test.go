package releases

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/log/eventpb"
)

// smallFiles make an agent write snapshots, checkpoints and several files of history after few events.
var smallFiles = []string{"--snapshot-threshold=16", "--checkpoint-events=16", "--history-max-bytes=1048576"}

const shopPolicies = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: guard, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: db}}
  ingress:
  - fromEndpoints: [{matchLabels: {app: web}}]
    toPorts: [{ports: [{port: http}]}]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web, namespace: shop}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress:
  - from: [{namespaceSelector: {matchLabels: {team: sales}}}, {ipBlock: {cidr: 198.51.100.0/24, except: [198.51.100.128/25]}}]
    ports: [{port: 80, endPort: 90}]
---
apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: no-mail}
spec:
  endpointSelector: {}
  enableDefaultDeny: {egress: false}
  egressDeny:
  - toEntities: [world]
    toPorts: [{ports: [{port: "25", protocol: TCP}]}]
`

// revision returns the newest revision of a machine, once it is in force.
func (w *mixedCluster) revision(m *testcluster.Machine) uint64 {
	w.Helper()
	status, err := m.Ready(w.Context())
	w.Must(err)
	return status.Revision
}

// notes appends enough to fill a file of the history, and waits until the agent has compressed it.
func (w *mixedCluster) notes(m *testcluster.Machine) {
	w.Helper()
	for i := range 20 {
		note := &eventpb.Note{Stream: "deploy", Json: fmt.Sprintf(`{"number":%d,"text":%q}`, i, strings.Repeat("note ", 800))}
		_, err := m.Client.Log.Append(w.Context(), connect.NewRequest(&varvev1.AppendRequest{
			Events: []*eventpb.Event{{Payload: &eventpb.Event_Note{Note: note}}},
		}))
		w.Must(err)
	}
	w.Eventually("a compressed file of the history", func(context.Context) error {
		info, err := os.Stat(filepath.Join(m.State(), "log", "history", "00000000000000000001.history"))
		if err == nil && info.Size() > 32<<10 {
			err = fmt.Errorf("the first has %d bytes", info.Size())
		}
		return err
	})
}

// saveSnapshot saves the snapshot of a recording, and returns its revision.
func (w *mixedCluster) saveSnapshot(m *testcluster.Machine) uint64 {
	w.Helper()
	at := w.revision(m)
	w.Must(os.RemoveAll(filepath.Join(w.Dir, snapshotFile)))
	w.VarveLine(m, fmt.Sprintf("snapshot save --at %d -f %s", at, filepath.Join(w.Dir, snapshotFile)))
	return at
}

// finish waits until Raft has a snapshot, changes the state after it, and exports the log. It returns the last revision.
func (w *mixedCluster) finish(m *testcluster.Machine) uint64 {
	w.Helper()
	w.Eventually("a snapshot of Raft", func(context.Context) error {
		if found, _ := filepath.Glob(filepath.Join(m.State(), "log", "snapshots", "*[0-9]", "state.bin")); len(found) == 0 {
			return fmt.Errorf("%s has none", m.Name)
		}
		return nil
	})
	w.VarveLine(m, "policy delete cnp/shop/guard")
	last := w.revision(m)
	w.VarveLine(m, "log export -f "+filepath.Join(w.Dir, exportFile))
	return last
}

// observed waits until a node has recorded a flow with a verdict.
func (w *mixedCluster) observed(m *testcluster.Machine, verdict string) {
	w.Helper()
	w.Eventually("a flow of "+m.Name, func(context.Context) error {
		if out := w.VarveLine(m, "observe"); !strings.Contains(out, verdict) {
			return fmt.Errorf("none is %s:\n%s", verdict, out)
		}
		return nil
	})
}

// playNode is the life of a single node: policies of each kind, a DNS name, allowed and denied connections, a
// changed label, a deleted endpoint, and a restored snapshot.
func playNode(w *mixedCluster, release, binary string) (*recording, []question) {
	n1 := w.AddMachine("n1")
	r := &resolver{mixedCluster: w, node: n1, server: w.outside(n1)}
	w.start(n1, binary, smallFiles...)
	w.VarveLine(n1, "namespace apply shop --labels team=sales")
	web, db := w.run(n1, "web"), w.run(n1, "db")
	r.client = w.run(n1, "client")
	w.apply(n1, "policy", shopPolicies)
	w.apply(n1, "policy", namesPolicy)
	w.reaches(web, port80(db.IPv4))
	w.reaches(web, port80(db.IPv6))
	r.resolve("www.good.test")
	r.logged("www.good.test")
	saved := w.saveSnapshot(n1)
	savedTime := time.Now().UTC().Format(time.RFC3339Nano)

	w.VarveLine(n1, "endpoint label shop/web app=web-v2")
	relabelled := w.revision(n1)
	w.blocked(web, port80(db.IPv4))
	w.observed(n1, "DROPPED")
	w.VarveLine(n1, "endpoint delete shop/web")
	w.VarveLine(n1, "policy delete ccnp/no-mail")
	w.VarveLine(n1, "snapshot restore "+filepath.Join(w.Dir, snapshotFile))
	if release != firstRelease {
		w.notes(n1)
	}
	for i := range 8 {
		w.VarveLine(n1, fmt.Sprint("namespace apply lab --labels round=", i))
	}
	last := w.finish(n1)
	n1.Agent.Stop()

	fill := strings.NewReplacer("SAVED", fmt.Sprint(saved), "RELABELLED", fmt.Sprint(relabelled), "LAST", fmt.Sprint(last),
		"TIME", savedTime, "END", time.Now().UTC().Format(time.RFC3339Nano)).Replace
	return &recording{Machines: []storedMachine{{Name: "n1"}}}, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile}, fill(`
			log read --to LAST
			audit at SAVED
			audit at LAST --tables n1
			audit why --from shop/web --to shop/db --port http --at TIME`)),
		questionsTo([]string{"n1"}, fill(`
			audit at LAST
			audit at SAVED --tables n1
			audit diff SAVED LAST
			audit why --from shop/web --to shop/db --port http --at RELABELLED
			audit why --from shop/client --to www.good.test --port 80 --at LAST
			audit why --from shop/db --to 203.0.113.7 --port 25 --at LAST
			audit bisect --from shop/web --to shop/db --port 80 --since 0 --at LAST --all
			audit provenance ipcache `+web.IPv4.String()+` --at RELABELLED
			endpoint list --at RELABELLED
			policy list --at SAVED
			fqdn cache list --at LAST
			fqdn log
			audit verify --until SAVED`)),
		questionsTo([]string{"n1", "n1/state"}, fill(`
			observe --until END
			audit replay --delete cnp/shop/guard --since TIME --until END`)),
		questionsTo([]string{"n1/state", exportFile}, "log verify"),
		[]question{{Command: "snapshot inspect " + snapshotFile}},
	)
}

const (
	globalService = `
apiVersion: v1
kind: Service
metadata: {name: db, namespace: shop, annotations: {service.cilium.io/global: "true"}}
spec: {selector: {app: db}, ports: [{port: 80}]}
`
	nodePortService = `
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: NodePort, clusterIP: 10.96.0.10, selector: {app: web}, ports: [{port: 80, nodePort: 30080}]}
`
	clusterPolicies = `
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: from-east, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: db}}
  ingress: [{fromEndpoints: [{matchLabels: {app: client, io.cilium.k8s.policy.cluster: east}}]}]
---
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: reports, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: reports}}
  egress:
  - toServices: [{k8sService: {serviceName: web, namespace: shop}}]
  - toEndpoints: [{matchLabels: {app: db}}]
    toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{method: GET, path: /reports/.*}]}}]
`
)

// playCluster is the life of the cluster west, with three voters and a worker. It has services, and is connected
// to the cluster east.
func playCluster(w *mixedCluster, _, binary string) (*recording, []question) {
	r := new(recording)
	start := func(name string, flags ...string) *testcluster.Machine {
		always := []string{"--dns-proxy=off", "--bpf-lb-sock=false"} // the second keeps the agent out of this machine's cgroup
		r.Machines = append(r.Machines, storedMachine{name, always})
		m := w.AddMachine(name)
		w.start(m, binary, slices.Concat(always, smallFiles, flags)...)
		return m
	}
	n1 := start("n1", "--cluster-name=west")
	join := func(name string, flags ...string) *testcluster.Machine {
		return start(name, append(w.Invitation(n1), flags...)...)
	}
	n2, n3, n4 := join("n2"), join("n3"), join("n4", "--voter=false")
	e1 := start("e1", "--cluster-name=east", "--cluster-pool-ipv4-cidr=10.9.0.0/16", "--cluster-pool-ipv6-cidr=fd00:9::/48")
	w.voters(n1, 3)
	w.VarveLine(e1, strings.TrimPrefix(w.VarveLine(n1, "clustermesh invite"), "varve "))
	w.connected(n1)
	w.connected(e1)

	w.VarveLine(n1, "namespace apply shop --labels team=sales")
	web, db, reports := w.run(n2, "web"), w.run(n4, "db"), w.run(n3, "reports")
	client, stranger := w.run(e1, "client"), w.run(e1, "stranger")
	w.apply(n1, "service", globalService+"---"+nodePortService)
	w.apply(e1, "service", globalService)
	w.apply(n3, "policy", shopPolicies+"---"+clusterPolicies)
	w.reaches(web, port80(db.IPv4))
	w.reaches(reports, netip.MustParseAddrPort("10.96.0.10:80"))
	w.reaches(client, port80(db.IPv6))
	w.Eventually("the policy at n4", func(context.Context) error {
		if stranger.ExchangeTCP(port80(db.IPv4), silence) == nil {
			return errors.New("stranger reaches db")
		}
		return nil
	})
	w.observed(n4, "DROPPED")
	saved := w.saveSnapshot(n1)
	w.notes(n1)
	last, lastOfEast := w.finish(n1), w.revision(e1)
	witness := strings.TrimSpace(w.VarveLine(n1, "log head"))
	for _, m := range []*testcluster.Machine{n2, n3, n4} {
		w.Eventually("the last revision at "+m.Name, func(context.Context) error {
			if at := w.revision(m); at < last {
				return fmt.Errorf("it is at %d of %d", at, last)
			}
			return nil
		})
	}
	for _, m := range []*testcluster.Machine{e1, n4, n3, n1} {
		m.Agent.Stop()
	}
	n2.Agent.Kill() // its files are as after a crash

	fill := strings.NewReplacer("SAVED", fmt.Sprint(saved), "LAST", fmt.Sprint(last), "EAST", fmt.Sprint(lastOfEast),
		"END", time.Now().UTC().Format(time.RFC3339Nano)).Replace
	return r, slices.Concat(
		questionsTo([]string{"n1", "n1/state", exportFile}, fill(`
			log read --to LAST
			audit at SAVED
			audit at LAST --tables n4`)),
		questionsTo([]string{"n1"}, fill(`
			audit at SAVED --tables n3
			audit diff SAVED LAST --node n4
			audit why --from shop/web --to shop/db --port 80 --at SAVED
			audit why --from `+client.IPv4.String()+` --to shop/db --port 80 --at SAVED
			audit why --from `+stranger.IPv4.String()+` --to shop/db --port 80 --at SAVED
			audit why --from shop/reports --to shop/web --port 80 --at LAST
			audit bisect --from shop/web --to shop/db --port 80 --since 0 --at LAST --all
			service list --at LAST
			node list --at LAST`)),
		questionsTo([]string{"n1", "n2", "n3", "n4", "n2/state", "n4/state"}, fill("audit at LAST")),
		questionsTo([]string{"n1", "n2", "n3", "n4"}, fill("audit verify --until SAVED")),
		questionsTo([]string{"n4", "n4/state"}, fill("observe --until END")),
		questionsTo([]string{"e1", "e1/state"}, fill(`
			log read --to EAST
			audit at EAST --tables e1`)),
		questionsTo([]string{"e1"}, fill("service list --at EAST")),
		questionsTo([]string{"n1/state", "n4/state", exportFile}, "log verify --witness "+witness),
		[]question{{Command: "snapshot inspect " + snapshotFile}},
	)
}

// voters waits until this many nodes vote, and the cluster has no problems.
func (w *mixedCluster) voters(m *testcluster.Machine, want uint32) {
	w.Helper()
	w.Eventually("the voters", func(ctx context.Context) error {
		s, err := m.ClusterStatus(ctx)
		if err != nil {
			return err
		}
		if s.Voters != want || len(s.Problems) > 0 || s.Partial {
			err = fmt.Errorf("%d voters, problems %q", s.Voters, s.Problems)
		}
		return err
	})
}

// connected waits until the cluster of a machine follows one other cluster.
func (w *mixedCluster) connected(m *testcluster.Machine) {
	w.Helper()
	w.Eventually("the other cluster at "+m.Name, func(ctx context.Context) error {
		s, err := m.Client.Mesh.Status(ctx, connect.NewRequest(&varvev1.ClusterMeshStatusRequest{}))
		if err == nil && (len(s.Msg.Clusters) != 1 || s.Msg.Clusters[0].State != "well") {
			err = fmt.Errorf("the status is %v", s.Msg)
		}
		return err
	})
}
