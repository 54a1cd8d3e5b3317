package blame

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
	"github.com/varve-net/varve/log/eventpb"
)

// scene is an application of the drill. It has its own namespace, addresses and ports, so the scenes of a wave are independent.
type scene struct {
	*application
	drill *drill
	// nodes are those on which its pods may run.
	nodes                 []*testcluster.Machine
	vip, outsideAddr      netip.Addr
	nodePort, outsidePort int

	pods    []*pod
	clients []*countingClient
	undo    []func() // deletes its objects
}

const (
	drillService = `{apiVersion: v1, kind: Service, metadata: {name: web, namespace: NS},
  spec: {type: NodePort, clusterIP: VIP, selector: {app: APP}, ports: [{port: 80, targetPort: 8080, nodePort: NODEPORT}]}}`
	dnsRule = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: client, namespace: NS},
  spec: {endpointSelector: {matchLabels: {app: client}}, egress: [{toEntities: [all]},
  {toEndpoints: [{matchLabels: {io.kubernetes.pod.namespace: kube-system, k8s-app: kube-dns}}],
  toPorts: [{ports: [{port: "53", protocol: ANY}], rules: {dns: [{matchPattern: "*"}]}}]}]}}`
)

// newScene returns an empty scene. The caller must set its sharedCluster.
func (d *drill) newScene(nodes []*testcluster.Machine) *scene {
	d.scenes++
	number := d.scenes
	return &scene{
		application: &application{r: rand.New(rand.NewPCG(d.seed, uint64(number))), namespace: fmt.Sprint("app", number)},
		drill:       d,
		nodes:       nodes,
		vip:         netip.AddrFrom4([4]byte{10, 96, byte(1 + number/200%200), byte(1 + number%200)}),
		outsideAddr: netip.AddrFrom4([4]byte{192, 0, 2, byte(100 + number%100)}),
		nodePort:    30000 + number%2000,
		outsidePort: 10000 + number%10000,
	}
}

// has reports whether a link of an outage is about the scene.
func (s *scene) has(l *varvev1.BrokenLink) bool {
	port, _, _ := strings.Cut(l.Port, "/")
	isNamed := regexp.MustCompile(`\b` + s.namespace + `\b`).MatchString(l.From + " " + l.To + " " + l.Server)
	hasPort := port == strconv.Itoa(s.nodePort) || port == strconv.Itoa(s.outsidePort)
	return isNamed || l.To == s.vip.String() || hasPort
}

// someNodes returns one or all of the scene's nodes.
func (s *scene) someNodes() []*testcluster.Machine {
	return pick(s.r, s.nodes, []*testcluster.Machine{pick(s.r, s.nodes...)})
}

// startPod connects a pod of a Deployment. It does not listen yet.
func (s *scene) startPod(app string, node *testcluster.Machine) *pod {
	name := []byte(app + "-7d9f8b6c5d-")
	for range 5 {
		name = append(name, "bcdfghjklmnpqrstvwxz"[s.r.IntN(20)])
	}
	p := &pod{NS: s.NewNS(string(name)), name: s.namespace + "/" + string(name), node: node}
	request := &varvev1.AddEndpointRequest{Namespace: s.namespace, Name: string(name), Labels: map[string]string{"app": app}, Netns: p.Path()}
	added, err := node.Client.Endpoints.Add(s.Context(), connect.NewRequest(request))
	s.Must(err)
	p.addr = netip.MustParseAddr(added.Msg.GetEndpoint().GetIpv4())
	s.pods = append(s.pods, p)
	return p
}

func (s *scene) stopPod(p *pod) {
	s.pods = slices.DeleteFunc(s.pods, func(other *pod) bool { return other == p })
	namespace, name, _ := strings.Cut(p.name, "/")
	_, err := p.node.Client.Endpoints.Delete(s.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: namespace, Name: name}))
	s.Must(err)
}

// listen starts the server of a pod.
func (s *scene) listen(p *pod) *pod {
	p.listener = s.Listen(p.NS, "tcp4", ":8080")
	s.Serve(p.listener, readAndSendPage)
	return p
}

func readAndSendPage(w http.ResponseWriter, r *http.Request) {
	if _, err := io.Copy(io.Discard, r.Body); err == nil {
		sendPage(w, r)
	}
}

// serveOutside starts a server outside the cluster, and returns its address and port.
func (s *scene) serveOutside() string {
	s.IP(s.outside.NS, fmt.Sprintf("address replace %s/32 dev lo", s.outsideAddr))
	s.Serve(s.Listen(s.outside.NS, "tcp4", fmt.Sprint(":", s.outsidePort)), readAndSendPage)
	return fmt.Sprint(s.outsideAddr, ":", s.outsidePort)
}

// serveWeb starts the Service "web" with some backends, and returns them.
func (s *scene) serveWeb(count int, nodes ...*testcluster.Machine) (backends []*pod) {
	for i := range count {
		backends = append(backends, s.listen(s.startPod("web", nodes[i%len(nodes)])))
	}
	s.selectApp("web")
	s.undo = append(s.undo, func() { s.deleteService() })
	return backends
}

func (s *scene) fill(manifest string) string {
	return strings.NewReplacer("NS", s.namespace, "VIP", s.vip.String(), "NODEPORT", strconv.Itoa(s.nodePort)).Replace(manifest)
}

// selectApp sets the Service "web", and returns the revision.
func (s *scene) selectApp(app string) uint64 {
	return s.applyService(strings.Replace(drillService, "APP", app, 1))
}

func (s *scene) applyService(manifest string) uint64 {
	resp, err := s.n1.Client.Services.Apply(s.Context(), connect.NewRequest(&varvev1.ApplyServicesRequest{Manifest: s.fill(manifest)}))
	s.Must(err)
	return resp.Msg.Applied[0].Revision
}

func (s *scene) deleteService() uint64 {
	request := &varvev1.DeleteServiceRequest{Ref: &eventpb.ServiceRef{Namespace: s.namespace, Name: "web"}}
	resp, err := s.n1.Client.Services.Delete(s.Context(), connect.NewRequest(request))
	s.Must(err)
	return resp.Msg.Revision
}

// applyPolicy returns the revision, and a function that deletes the policy.
func (s *scene) applyPolicy(manifest string) (revision uint64, remove func()) {
	resp, err := s.n1.Client.Policies.Apply(s.Context(), connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: s.fill(manifest)}))
	s.Must(err)
	applied := resp.Msg.Policies[0]
	return applied.Revision, func() {
		_, err := s.n1.Client.Policies.Delete(s.Context(), connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: applied.Ref}))
		s.Must(err)
	}
}

// dropIn adds a rule to the nftables of a namespace. It returns a function that removes the rule.
func (s *scene) dropIn(ns *testns.NS, hook, match string) (remove func()) {
	const table = "table inet %s { chain drops { type filter hook %s priority 0; %s counter drop; }; }"
	name := fmt.Sprint("hardening", s.outsidePort)
	s.Exec(ns, "nft", fmt.Sprintf(table, name, hook, match))
	return func() { s.Exec(ns, "nft", "delete table inet "+name) }
}

// dialFromPods adds a pod of a workload on each node, as a client.
func (s *scene) dialFromPods(app, target string, nodes ...*testcluster.Machine) {
	for _, node := range nodes {
		p := s.startPod(app, node)
		s.clients = append(s.clients, &countingClient{name: p.name, ns: p.NS, node: node, target: target})
	}
}

// dialByName adds clients with a DNS rule, and a name for an address.
func (s *scene) dialByName(name string, addr netip.Addr, port int) {
	s.drill.names.Store(name+".", addr)
	_, remove := s.applyPolicy(dnsRule)
	s.undo = append(s.undo, remove)
	s.dialFromPods("client", fmt.Sprint(name, ":", port), s.someNodes()...)
}

func (s *scene) podsDialWeb() { s.dialFromPods("client", s.vip.String()+":80", s.someNodes()...) }

func (s *scene) hostDialsWeb() {
	node := pick(s.r, s.nodes...)
	s.clients = append(s.clients, &countingClient{name: "node:" + node.Name, ns: node.NS, node: node, target: s.vip.String() + ":80"})
}

func (s *scene) outsideDialsWeb() {
	target := fmt.Sprint(pick(s.r, s.nodes...).Addr, ":", s.nodePort)
	s.clients = append(s.clients, &countingClient{name: "outside", ns: s.outside.NS, target: target})
}

// close removes the scene. The clients go first, so that none misses its server.
func (s *scene) close() {
	s.stopClients()
	for len(s.pods) > 0 {
		s.stopPod(s.pods[len(s.pods)-1])
	}
	for _, undo := range s.undo {
		undo()
	}
}
