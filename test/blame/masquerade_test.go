package blame

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	routedService = `{apiVersion: v1, kind: Service, metadata: {name: old, namespace: NS},
  spec: {type: NodePort, selector: {app: old}, ports: [{port: 80, targetPort: 8080, nodePort: 30002}]}}`
	routedIngress = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: office, namespace: NS},
  spec: {podSelector: {}, ingress: [{from: [{ipBlock: {cidr: CLIENT/32}}]}]}}`
)

// newRoutedApplication has a pod of another CNI on n2. A client outside reaches it at a node port of n1.
func newRoutedApplication(w *sharedCluster, number int) *application {
	a := &application{sharedCluster: w, r: rand.New(rand.NewPCG(0, uint64(number))), namespace: fmt.Sprint("app", number)}
	a.to, a.port = w.n1.Addr.String(), "30002"
	a.dial = func(ctx context.Context, from *pod) error {
		return httpGet(ctx, from.NS, netip.AddrPortFrom(w.n1.Addr, 30002))
	}
	old := &pod{NS: w.NewNS("old"), name: a.namespace + "/old", node: w.n2}
	w.Wire(w.n2.NS, "old0", old.NS, "eth0")
	w.IP(w.n2.NS, "link add cni0 up type bridge", "address add 10.99.2.1/24 dev cni0", "link set old0 master cni0 up")
	w.IP(old.NS, "address add 10.99.2.2/24 dev eth0", "link set eth0 up", "route add default via 10.99.2.1")
	w.IP(w.n1.NS, "route add 10.99.2.0/24 via "+w.n2.Addr.String())
	w.Must(a.run(w.n2, "", "endpoint", "adopt", old.name, "--netns", old.Path(), "--labels", "app=old", "--routed"))
	a.workloads = map[string]*workload{"old": {pods: []*pod{old}}}
	w.serve(old.NS, 8080)
	fill := strings.NewReplacer("NS", a.namespace, "CLIENT", w.outside.Addr.String())
	for group, manifest := range map[string]string{services: routedService, policies: routedIngress} {
		o := &object{group: group}
		w.Must(yaml.Unmarshal([]byte(fill.Replace(manifest)), &o.content))
		a.objects = append(a.objects, o)
		w.Must(a.apply(o))
	}
	return a
}

// masqueradeAndAsk gives n1 the rule that flannel has. The server's policy then sees the address of n1.
func (a *application) masqueradeAndAsk(s *score) {
	defer func() {
		a.close()
		a.IP(a.n2.NS, "link delete cni0", "link delete old0")
		a.IP(a.n1.NS, "route delete 10.99.2.0/24")
	}()
	client := &pod{NS: a.outside.NS, name: a.outside.Addr.String(), node: a.n1}
	a.Eventually("the connection before the change", func(ctx context.Context) error { return a.dial(ctx, client) })
	a.Exec(a.n1.NS, "nft", "table ip other { chain out { type nat hook postrouting priority srcnat; ip daddr 10.99.2.0/24 masquerade; }; }")
	defer a.Exec(a.n1.NS, "nft", "delete table ip other")
	for range 3 {
		if a.dial(a.Context(), client) == nil {
			a.Fatal("the connection works")
		}
	}
	m := mutation{text: "n1 masquerades", finding: "dropped", place: &findingpb.Finding{Kind: string(finding.DropsAsNode)}}
	a.judge(s, m, client, func(*varvev1.AuditEvent) bool { return false })
}
