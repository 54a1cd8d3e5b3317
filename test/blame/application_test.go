package blame

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"
	"go.yaml.in/yaml/v3"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// application is a client with what it dials, in a namespace of its own.
type application struct {
	*sharedCluster
	r         *rand.Rand
	namespace string
	// The question that a user would ask, and the connection itself.
	to, port string
	dial     func(context.Context, *pod) error
	// clusterDNS says that the pods and the Service of DNS are those of Kubernetes.
	clusterDNS bool
	// hasNeighbours says that no change may reach other namespaces.
	hasNeighbours bool

	workloads map[string]*workload
	objects   []*object
	labels    map[string]string // of the namespace
	flags     map[*testcluster.Machine][]string
}

type workload struct {
	name   string
	labels map[string]string
	port   int // it declares this one as "http", and listens on 8080
	pods   []*pod
}

type pod struct {
	*testns.NS
	name     string
	node     *testcluster.Machine
	labels   map[string]string
	listener net.Listener
	addr     netip.Addr
}

// object is a manifest that the test can edit field by field.
type object struct {
	group   string
	content map[string]any
}

func (o *object) name() string { return o.metadata("name") }

func (o *object) metadata(key string) string {
	return fmt.Sprint(o.content["metadata"].(map[string]any)[key])
}

const (
	webService = `{apiVersion: v1, kind: Service, metadata: {name: web, namespace: NS},
  spec: {clusterIP: VIP, selector: {app: web, tier: front}, ports: [{port: 80, protocol: TCP, targetPort: TARGET}]}}`
	webIngress = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: web, namespace: NS},
 spec: {podSelector: {matchLabels: {app: web}},
  ingress: [{from: [{podSelector: {matchLabels: {app: client}}, namespaceSelector: {matchLabels: {env: prod}}}],
  ports: [{port: TARGET, protocol: TCP}]}]}}`
	defaultDeny = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed, namespace: NS},
  spec: {podSelector: {matchLabels: {tier: front}}, policyTypes: [Ingress]}}`
	clientEgress = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: client, namespace: NS},
  spec: {endpointSelector: {matchLabels: {app: client}}, egress: [RULES]}}`
	toWeb     = `{toEndpoints: [{matchLabels: {app: web}}], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]}`
	toOutside = `{toCIDR: [192.0.2.3/32], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]}`
	toName    = `{toEntities: [world]}, {toEndpoints: [{matchLabels: {app: dns}}], toPorts: [{ports: [{port: "53", protocol: UDP}]}]}`
	tierRule  = `{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: NS},
 spec: {tier: Admin, priority: 10,
  subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: NS}}},
  egress: [{action: Deny, to: [{networks: [192.0.2.4/32]}]}, {action: Pass, to: [{namespaces: {matchLabels: {env: prod}}}]}]}}`
	externalService = `{apiVersion: v1, kind: Service, metadata: {name: db, namespace: NS}, ` +
		`spec: {clusterIP: VIP, ports: [{port: 80, protocol: TCP}]}}`
	externalSlice = `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
 metadata: {name: db, namespace: NS, labels: {kubernetes.io/service-name: db}},
  addressType: IPv4, ports: [{port: 8080, protocol: TCP}], endpoints: [{addresses: [192.0.2.3], conditions: {ready: true}}]}`
	dnsService = `{apiVersion: v1, kind: Service, metadata: {name: dns, namespace: NS},
  spec: {clusterIP: VIP, selector: {app: dns}, ports: [{port: 53, protocol: UDP, targetPort: 53}]}}`
	// With the name kube-dns, its deletion would break the look-ups of all later applications.
	kubeDNSService = `{apiVersion: v1, kind: Service, metadata: {name: cluster-dns, namespace: kube-system, labels: {k8s-app: kube-dns}},
  spec: {clusterIP: 10.96.0.53, selector: {app: dns}, ports: [{port: 53, protocol: UDP, targetPort: 53}]}}`
	toKubeDNS = `{toEndpoints: [{matchLabels: {io.kubernetes.pod.namespace: kube-system, app: dns}}],
  toPorts: [{ports: [{port: "53", protocol: UDP}]}]}`
	dnsEgress = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: dns, namespace: NS},
 spec: {podSelector: {matchLabels: {app: dns}},
  policyTypes: [Egress], egress: [{to: [{ipBlock: {cidr: 192.0.2.3/32}}], ports: [{port: 53, protocol: UDP}]}]}}`
)

// newApplication creates pods and objects in a random order. dnsTaken says that another application has the cluster's DNS.
func newApplication(w *sharedCluster, r *rand.Rand, number int, dnsTaken bool) *application {
	a := &application{
		sharedCluster: w,
		r:             r,
		namespace:     fmt.Sprint("app", number),
		workloads:     map[string]*workload{},
		labels:        map[string]string{"env": "prod"},
		flags:         map[*testcluster.Machine][]string{},
	}
	steps := []func(){a.setNamespace}
	pods := func(name, tier string, nodes ...*testcluster.Machine) {
		x := &workload{name: name, labels: map[string]string{"app": name, "tier": tier}, port: 8080}
		a.workloads[name] = x
		for _, node := range nodes {
			steps = append(steps, func() { a.addPod(x, node, x.labels) })
		}
	}
	pods("client", "back", pick(r, []*testcluster.Machine{w.n1}, []*testcluster.Machine{w.n2}, []*testcluster.Machine{w.n1, w.n2})...)
	pods("cron", "back", pick(r, w.n1, w.n2))
	vip := netip.AddrFrom4([4]byte{10, 96, byte(1 + number/200), byte(1 + number%200)})
	fill := strings.NewReplacer("NS", a.namespace, "VIP", vip.String(), "TARGET", pick(r, "8080", "http"))
	for _, manifest := range a.choosePath(vip, dnsTaken, pods) {
		o := &object{group: policies}
		w.Must(yaml.Unmarshal([]byte(fill.Replace(manifest)), &o.content))
		if kind := o.content["kind"]; kind == "Service" || kind == "EndpointSlice" {
			o.group = services
		}
		a.objects = append(a.objects, o)
		steps = append(steps, func() { w.Must(a.apply(o)) })
	}
	r.Shuffle(len(steps), func(i, j int) { steps[i], steps[j] = steps[j], steps[i] })
	for _, step := range steps {
		step()
	}
	return a
}

// choosePath decides what the client dials. It returns the manifests.
func (a *application) choosePath(vip netip.Addr, dnsTaken bool, pods func(string, string, ...*testcluster.Machine)) (manifests []string) {
	maybe := func(more ...string) {
		if a.r.IntN(3) > 0 {
			manifests = append(manifests, more...)
		}
	}
	egress := func(rules string) string { return strings.Replace(clientEgress, "RULES", rules, 1) }
	a.port = "80"
	a.dial = func(ctx context.Context, from *pod) error { return httpGet(ctx, from.NS, netip.AddrPortFrom(vip, 80)) }
	maybe(tierRule)
	switch a.r.IntN(6) {
	case 0:
		a.to = pick(a.r, vip.String(), "service:"+a.namespace+"/db")
		maybe(egress(toOutside))
		return append(manifests, externalService, externalSlice)
	case 1:
		pods("dns", "back", pick(a.r, a.n1, a.n2))
		a.to, a.port = "shop.example.com", "8080"
		a.dial = func(ctx context.Context, from *pod) error {
			if _, err := lookUp(ctx, from.NS, vip, new(dns.Msg).SetQuestion("shop.example.com.", dns.TypeA)); err != nil {
				return err
			}
			return httpGet(ctx, from.NS, netip.AddrPortFrom(a.outside.Addr, 8080))
		}
		maybe(egress(toName))
		maybe(dnsEgress)
		return append(manifests, dnsService)
	case 2: // the client looks up its Service
		if dnsTaken {
			break
		}
		a.clusterDNS = true
		pods("dns", "back", pick(a.r, a.n1, a.n2))
		pods("web", "front", a.n1, a.n2)
		a.to = "service:" + a.namespace + "/web"
		a.dial = func(ctx context.Context, from *pod) error {
			query := new(dns.Msg).SetQuestion("web."+a.namespace+".svc.cluster.local.", dns.TypeA)
			if _, err := lookUp(ctx, from.NS, netip.MustParseAddr("10.96.0.53"), query); err != nil {
				return err
			}
			return httpGet(ctx, from.NS, netip.AddrPortFrom(vip, 80))
		}
		return []string{egress(toWeb + ", " + toKubeDNS), webService, kubeDNSService}
	}
	pods("web", "front", a.n1, a.n2)
	a.to = pick(a.r, vip.String(), "service:"+a.namespace+"/web")
	maybe(egress(toWeb))
	maybe(pick(a.r, []string{webIngress}, []string{webIngress, defaultDeny})...)
	return append(manifests, webService)
}

func pick[T any](r *rand.Rand, of ...T) T { return of[r.IntN(len(of))] }

// lookUp sends one DNS query.
func lookUp(ctx context.Context, from *testns.NS, server netip.Addr, query *dns.Msg) (*dns.Msg, error) {
	c, err := from.DialUDP(ctx, netip.AddrPortFrom(server, 53))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	response, _, err := (&dns.Client{Timeout: dialLimit}).ExchangeWithConn(query, &dns.Conn{Conn: c})
	if err == nil && response.Rcode != dns.RcodeSuccess {
		err = errRefused
	}
	return response, err
}

// run runs a command at a node, and waits until all nodes enforce its result.
func (a *application) run(node *testcluster.Machine, stdin string, args ...string) error {
	cmd := node.NS.Command(a.Context(), binary, append([]string{"--socket", node.Socket()}, args...)...)
	cmd.Stdin = strings.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("varve %s: %w: %s", strings.Join(args, " "), err, out)
	}
	a.awaitInForce()
	return nil
}

func (a *application) apply(o *object) error {
	manifest, err := yaml.Marshal(o.content)
	a.Must(err)
	return a.run(a.n1, string(manifest), o.group, "apply", "-f", "-")
}

// remove deletes a policy, or a service with its EndpointSlice.
func (a *application) remove(o *object) error {
	if o.group == services {
		return a.run(a.n1, "", services, "delete", o.metadata("namespace")+"/"+o.name())
	}
	manifest, err := yaml.Marshal(o.content)
	a.Must(err)
	return a.run(a.n1, string(manifest), o.group, "delete", "-f", "-")
}

func labelList(labels map[string]string) (list []string) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		list = append(list, key+"="+labels[key])
	}
	return list
}

func (a *application) setNamespace() {
	a.Must(a.run(a.n1, "", "namespace", "apply", a.namespace, "--labels", strings.Join(labelList(a.labels), ",")))
}

func (a *application) addPod(x *workload, node *testcluster.Machine, labels map[string]string) *pod {
	name := []byte(x.name + "-7d9f8b6c5d-")
	for range 5 {
		name = append(name, "bcdfghjklmnpqrstvwxz"[a.r.IntN(20)])
	}
	p := &pod{NS: a.NewNS(string(name)), name: a.namespace + "/" + string(name), node: node, labels: maps.Clone(labels)}
	if x.name == "dns" && a.clusterDNS {
		p.name = "kube-system/" + string(name)
	}
	a.Must(a.run(node, "", "endpoint", "add", p.name, "--netns", p.Path(), "--labels",
		strings.Join(labelList(labels), ","), "--port", fmt.Sprintf("http=%d/tcp", x.port)))
	switch x.name {
	case "web":
		got, err := node.Client.Endpoints.Get(a.Context(),
			connect.NewRequest(&varvev1.GetEndpointRequest{Namespace: a.namespace, Name: string(name)}))
		a.Must(err)
		p.addr = netip.MustParseAddr(got.Msg.Endpoint.Ipv4)
		a.Must(p.Do(func() (err error) { p.listener, err = net.Listen("tcp4", ":8080"); return err }))
		server := &http.Server{Handler: http.HandlerFunc(sendPage), ReadHeaderTimeout: time.Second}
		go func() { _ = server.Serve(p.listener) }() // it ends with the listener
		a.Cleanup(func() { a.Must(ignoreClosed(server.Close())) })
	case "dns":
		a.ServeDNS(p.NS, netip.IPv4Unspecified(), func(to dns.ResponseWriter, query *dns.Msg) {
			response, err := lookUp(context.Background(), p.NS, a.outside.Addr, query)
			if err != nil {
				response = new(dns.Msg).SetRcode(query, dns.RcodeServerFailure)
			}
			_ = to.WriteMsg(response) // the client asks again
		})
	}
	x.pods = append(x.pods, p)
	return p
}

// sendPage answers with more than fits into one packet.
func sendPage(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 3000)) } // the client notices a loss

func ignoreClosed(err error) error {
	if errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

// replace replaces a pod with one that has the same labels. Either may come first.
func (a *application) replace(x *workload, old *pod) {
	x.pods = slices.DeleteFunc(x.pods, func(p *pod) bool { return p == old })
	steps := []func(){func() { a.addPod(x, old.node, old.labels) }, func() { a.deletePod(old) }}
	first := a.r.IntN(len(steps))
	steps[first]()
	steps[1-first]()
}

func (a *application) deletePod(p *pod) {
	namespace, name, _ := strings.Cut(p.name, "/")
	_, err := p.node.Client.Endpoints.Delete(a.Context(), connect.NewRequest(&varvev1.DeleteEndpointRequest{Namespace: namespace, Name: name}))
	a.Must(err)
	a.awaitInForce()
}

// restart starts the agent of a node with further flags.
func (a *application) restart(node *testcluster.Machine, flags ...string) {
	node.Agent.Stop()
	<-node.Agent.Ended
	a.flags[node] = flags
	a.Start(node, append([]string{"--node-labels", "name=" + node.Name}, flags...)...)
	a.awaitInForce()
}

// tries is how many connections must pass. With three backends, they miss one in 1 of 3,000 cases.
const tries = 20

// failingClient returns a pod of which two connections have failed, or nil. One may fail because the machine is busy.
func (a *application) failingClient() *pod { return a.failingAmong(a.workloads["client"].pods) }

func (a *application) failingAmong(clients []*pod) *pod {
	for _, p := range clients {
		failed := 0
		for i := 0; i < tries*(1+failed); i++ {
			if a.dial(a.Context(), p) != nil {
				failed++
			}
			if failed == 2 {
				return p
			}
		}
	}
	return nil
}

// close leaves the cluster as it was.
func (a *application) close() {
	for node, flags := range a.flags {
		if len(flags) > 0 {
			a.restart(node)
		}
	}
	for _, x := range a.workloads {
		for _, p := range x.pods {
			a.deletePod(p)
		}
	}
	for _, o := range a.objects {
		_ = a.remove(o) // a change may have deleted it
	}
}
