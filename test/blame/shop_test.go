package blame

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"
	"github.com/miekg/dns"
	"go.yaml.in/yaml/v3"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// shop is an application in two namespaces, whose objects are a folder.
type shop struct {
	*application
	dir           string
	fill          *strings.Replacer
	pods          map[string]*pod
	web, statsd   netip.AddrPort // of their Services
	conversations []conversation
}

// conversation is one shape of traffic.
type conversation struct {
	name string
	// try uses the socket from before the period, if there is one.
	try func(context.Context) error
	// isRecord matches the last flow that the record must get. It is nil if the conversation began before the period.
	isRecord func(*varvev1.Flow) bool
}

const (
	kubernetesPolicy = `{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {namespace: NS, name: `
	ciliumPolicy     = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {namespace: NS, name: `
	fromJobs         = `{namespaceSelector: {matchLabels: {team: jobs}}}`
	fromClient       = `{podSelector: {matchLabels: {app: client}}}`
)

// shopObjects are in each folder, and shopPolicies in most.
var (
	shopObjects = []string{
		`{apiVersion: v1, kind: Namespace, metadata: {name: NS, labels: {team: shop}}}`,
		`{apiVersion: v1, kind: Namespace, metadata: {name: NS-jobs, labels: {team: jobs, owner: carol}}}`,
		`{apiVersion: v1, kind: Service, metadata: {name: web, namespace: NS},
  spec: {clusterIP: WEB, selector: {app: web, version: v1}, ports: [{port: 80, protocol: TCP, targetPort: 8080}]}}`,
		`{apiVersion: v1, kind: Service, metadata: {name: statsd, namespace: NS},
  spec: {clusterIP: STATSD, selector: {app: statsd}, ports: [{port: 8125, protocol: UDP}]}}`,
	}
	shopPolicies = []string{
		kubernetesPolicy + `db}, spec: {podSelector: {matchLabels: {app: db}},
  ingress: [{from: [` + fromClient + `, ` + fromJobs + `], ports: [{port: 5432, protocol: TCP}]}, {ports: [{port: 9187}]}]}}`,
		kubernetesPolicy + `statsd}, spec: {podSelector: {matchLabels: {app: statsd}},
  ingress: [{from: [{podSelector: {matchLabels: {app: sender}}}], ports: [{port: 8125, protocol: UDP}]}, {ports: [{port: 9102}]}]}}`,
		ciliumPolicy + `web}, spec: {endpointSelector: {matchLabels: {app: web}}, ingress: [
  {fromEndpoints: [{matchLabels: {app: client}}], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]},
  {fromEndpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.team: jobs}}],
   toPorts: [{ports: [{port: "8080", protocol: TCP}], rules: {http: [{method: GET, path: /orders}, {path: /health}]}}]}]}}`,
		ciliumPolicy + `client}, spec: {endpointSelector: {matchLabels: {app: client}}, egress: [
  {toEndpoints: [{matchLabels: {app: web}}, {matchLabels: {app: db}}]},
  {toCIDR: [192.0.2.3/32], toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*.example.com"}]}}]},
  {toFQDNs: [{matchName: shop.example.com}], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]}]}}`,
	}
	newPolicies = []string{
		kubernetesPolicy + `closed-APP}, spec: {podSelector: {matchLabels: {app: APP}}, policyTypes: [Ingress]}}`,
		kubernetesPolicy + `quiet-APP}, spec: {podSelector: {matchLabels: {app: APP}}, policyTypes: [Egress]}}`,
		kubernetesPolicy + `near-APP}, spec: {podSelector: {matchLabels: {app: APP}}, ingress: [{from: [{podSelector: {}}]}]}}`,
		kubernetesPolicy + `canary}, spec: {podSelector: {matchLabels: {version: v2}}, ingress: [{ports: [{port: 9090}]}]}}`,
		ciliumPolicy + `no-canary}, spec: {endpointSelector: {}, enableDefaultDeny: {egress: false},
  egressDeny: [{toEndpoints: [{matchLabels: {version: v2}}]}]}}`,
	}
)

func newShop(w *sharedCluster, r *rand.Rand, number int) *shop {
	s := &shop{
		application: &application{sharedCluster: w, r: r, namespace: fmt.Sprint("shop", number)},
		dir:         filepath.Join(w.TempDir(), "cluster"),
		pods:        map[string]*pod{},
		web:         netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 96, byte(10 + number/200), byte(1 + number%200)}), 80),
		statsd:      netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 96, byte(100 + number/200), byte(1 + number%200)}), 8125),
	}
	s.fill = strings.NewReplacer("NS", s.namespace, "WEB", s.web.Addr().String(), "STATSD", s.statsd.Addr().String())
	for _, manifest := range shopObjects {
		s.add(manifest)
	}
	for _, manifest := range shopPolicies {
		if r.IntN(4) > 0 {
			s.add(manifest)
		}
	}
	r.Shuffle(len(s.objects), func(i, j int) { s.objects[i], s.objects[j] = s.objects[j], s.objects[i] })
	for _, name := range []string{"client", "sender", "db", "statsd"} {
		s.connect(s.namespace, name, map[string]string{"app": name})
	}
	s.connect(s.namespace+"-jobs", "cron", map[string]string{"app": "cron"})
	for _, name := range []string{"v1-a", "v1-b", "v2-a"} {
		s.serve(s.connect(s.namespace, name, map[string]string{"app": "web", "version": name[:2]}).NS, 8080)
	}
	s.EchoTCP(s.pods["db"].NS, 5432, s.pods["db"].addr)
	return s
}

func (s *shop) add(manifest string) {
	o := new(object)
	s.Must(yaml.Unmarshal([]byte(s.fill.Replace(manifest)), &o.content))
	s.objects = append(s.objects, o)
}

func (s *shop) connect(namespace, name string, labels map[string]string) *pod {
	p := &pod{NS: s.NewNS(name), name: namespace + "/" + name, node: pick(s.r, s.n1, s.n2)}
	request := &varvev1.AddEndpointRequest{Namespace: namespace, Name: name, Labels: labels, Netns: p.Path()}
	if labels["app"] == "web" {
		request.NamedPorts = []*varvev1.NamedPort{{Name: "http", Protocol: "tcp", Port: 8080}}
	}
	added, err := p.node.Client.Endpoints.Add(s.Context(), connect.NewRequest(request))
	s.Must(err)
	p.addr = netip.MustParseAddr(added.Msg.GetEndpoint().GetIpv4())
	s.pods[name] = p
	return p
}

// makeTraffic starts a random choice of conversations, and returns the beginning of the period that has them.
func (s *shop) makeTraffic() time.Time {
	client, cron := s.pods["client"], s.pods["cron"]
	db := netip.AddrPortFrom(s.pods["db"].addr, 5432)
	between := func(from *pod, port uint32) func(*varvev1.Flow) bool {
		return func(f *varvev1.Flow) bool { return f.Source.GetPod() == from.name && f.Port == port }
	}
	toWeb := func(from *pod, path string) func(context.Context) error {
		return func(ctx context.Context) error { return httpGetPath(ctx, from.NS, s.web, path) }
	}
	makers := []func() conversation{
		func() conversation { return conversation{"long-lived TCP", s.longLived(client, db), nil} },
		func() conversation { return conversation{"one-way UDP", s.oneWay(), nil} },
		func() conversation { return conversation{"TCP by Service", toWeb(client, "/"), between(client, 8080)} },
		func() conversation {
			isRecord := between(cron, 8080)
			if s.has("web", "CiliumNetworkPolicy") {
				isRecord = func(f *varvev1.Flow) bool { return f.Source.GetPod() == cron.name && f.Request != nil }
			}
			return conversation{"HTTP", toWeb(cron, "/orders"), isRecord}
		},
		func() conversation {
			return conversation{"rare TCP", func(ctx context.Context) error { return echoOnce(ctx, cron, db) }, between(cron, 5432)}
		},
		func() conversation {
			isRecord := func(f *varvev1.Flow) bool { return between(client, 8080)(f) && f.Destination.GetPod() == "" }
			return conversation{"DNS name", s.byName, isRecord}
		},
	}
	for _, i := range s.r.Perm(len(makers))[:2+s.r.IntN(len(makers)-1)] {
		s.conversations = append(s.conversations, makers[i]())
	}
	tryAll := func(lasting bool) {
		for _, c := range s.conversations {
			if (c.isRecord == nil) == lasting {
				s.Eventually(c.name, func(ctx context.Context) error {
					ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
					defer cancel()
					return c.try(ctx)
				})
			}
		}
	}
	tryAll(true)
	s.awaitRecords(time.Time{}, true)
	since := time.Now()
	tryAll(true)
	tryAll(false)
	s.awaitRecords(since, false)
	return since
}

func (s *shop) has(name, kind string) bool {
	return slices.ContainsFunc(s.objects, func(o *object) bool { return o.name() == name && o.content["kind"] == kind })
}

// awaitRecords waits until the nodes have recorded the lasting conversations, or the others. They do so a moment after the packets.
func (s *shop) awaitRecords(since time.Time, lasting bool) {
	var wanted []func(*varvev1.Flow) bool
	for _, c := range s.conversations {
		switch port := map[string]uint32{"long-lived TCP": 5432, "one-way UDP": 8125}[c.name]; {
		case lasting && c.isRecord == nil:
			wanted = append(wanted, func(f *varvev1.Flow) bool { return f.Port == port })
		case !lasting && c.isRecord != nil:
			wanted = append(wanted, c.isRecord)
		}
	}
	req := &varvev1.ObserveRequest{AllNodes: true, Since: "1m", Filter: &varvev1.FlowFilter{Pods: []string{s.namespace + "/"}}}
	if !since.IsZero() {
		req.Since = since.Format(time.RFC3339Nano)
	}
	testwait.Until(s, "the flows in the record", func(ctx context.Context) error {
		stream, err := s.n1.Client.Flows.Observe(ctx, connect.NewRequest(req))
		if err != nil {
			return err
		}
		defer stream.Close()
		for stream.Receive() {
			f := stream.Msg().GetFlow()
			wanted = slices.DeleteFunc(wanted, func(matches func(*varvev1.Flow) bool) bool { return f != nil && matches(f) })
		}
		if len(wanted) > 0 {
			return errors.Join(stream.Err(), fmt.Errorf("%d are missing", len(wanted)))
		}
		return nil
	})
}

// withDeadline makes a connection end its calls with a context.
func withDeadline(ctx context.Context, c net.Conn) error {
	deadline, _ := ctx.Deadline()
	return c.SetDeadline(deadline)
}

func echo(ctx context.Context, c net.Conn) error {
	if err := withDeadline(ctx, c); err != nil {
		return err
	}
	if _, err := c.Write([]byte{1}); err != nil {
		return err
	}
	_, err := io.ReadFull(c, make([]byte, 1))
	return err
}

func echoOnce(ctx context.Context, from *pod, to netip.AddrPort) error {
	c, err := from.DialTCP(ctx, to)
	if err != nil {
		return err
	}
	return errors.Join(echo(ctx, c), c.Close())
}

func (s *shop) longLived(from *pod, to netip.AddrPort) func(context.Context) error {
	c, err := from.DialTCP(s.Context(), to)
	s.Must(err)
	s.Cleanup(func() { s.Must(c.Close()) })
	return func(ctx context.Context) error { return echo(ctx, c) }
}

// oneWay returns a sender that keeps its socket, and never gets a reply. It dials the pod or its Service.
func (s *shop) oneWay() func(context.Context) error {
	var server net.PacketConn
	s.Must(s.pods["statsd"].Do(func() (err error) { server, err = net.ListenPacket("udp4", ":8125"); return err }))
	c, err := s.pods["sender"].DialUDP(s.Context(), pick(s.r, s.statsd, netip.AddrPortFrom(s.pods["statsd"].addr, 8125)))
	s.Must(err)
	s.Cleanup(func() { s.Must(c.Close(), server.Close()) })
	return func(ctx context.Context) error {
		deadline, _ := ctx.Deadline()
		if _, err := c.Write([]byte("hits:1")); err != nil {
			return err
		}
		s.Must(server.SetDeadline(deadline))
		_, _, err := server.ReadFrom(make([]byte, 10))
		return err
	}
}

// byName looks up a name outside the cluster, and connects to its address.
func (s *shop) byName(ctx context.Context) error {
	client := s.pods["client"]
	c, err := client.DialUDP(ctx, netip.AddrPortFrom(s.outside.Addr, 53))
	if err != nil {
		return err
	}
	defer c.Close()
	query := new(dns.Msg).SetQuestion("shop.example.com.", dns.TypeA)
	response, _, err := (&dns.Client{Timeout: time.Minute}).ExchangeWithConnContext(ctx, query, &dns.Conn{Conn: c})
	if err != nil {
		return err
	}
	if response.Rcode != dns.RcodeSuccess {
		return errRefused
	}
	return httpGetPath(ctx, client.NS, netip.AddrPortFrom(s.outside.Addr, 8080), "/")
}

// close leaves nothing that later rounds would have to evaluate.
func (s *shop) close() {
	for _, p := range s.pods {
		namespace, name, _ := strings.Cut(p.name, "/")
		request := &varvev1.DeleteEndpointRequest{Namespace: namespace, Name: name}
		_, err := p.node.Client.Endpoints.Delete(s.Context(), connect.NewRequest(request))
		s.Must(err)
	}
	s.objects = nil
	s.add(shopObjects[0])
	s.applyFolder()
}
