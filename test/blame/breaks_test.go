package blame

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"

	"github.com/miekg/dns"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testdns"
	"github.com/varve-net/varve/internal/testkit/testns"
)

// change is a command that appends one event: it applies a manifest, or has other arguments.
type change struct {
	group    string
	manifest string
	args     []string
}

// The groups of commands.
const (
	policies = "policy"
	services = "service"
)

func apply(group, manifest string, replacements ...string) change {
	return change{group: group, manifest: strings.NewReplacer(replacements...).Replace(manifest)}
}

// dial is a connection, with the ways in which a user may ask about it.
type dial struct {
	try       func(context.Context) error
	questions []*varvev1.WhyRequest
}

// breakage is a change that breaks a connection.
type breakage struct {
	name, reason   string
	dial           dial
	change, repair change
	// closes, if set, is a question about an address that the proxy closes some time after the change.
	closes *varvev1.WhyRequest
}

// The objects with which everything works. The pod api-1 and the client web are on n1, api-2 is on n2.
const (
	pool = `{apiVersion: cilium.io/v2, kind: CiliumLoadBalancerIPPool, metadata: {name: lan}, spec: {blocks: [{start: 192.0.2.80}]}}`
	l2   = `{apiVersion: cilium.io/v2alpha1, kind: CiliumL2AnnouncementPolicy, metadata: {name: lan},
  spec: {loadBalancerIPs: true, nodeSelector: {matchLabels: {name: n1}}}}`
	apiService = `{apiVersion: v1, kind: Service, metadata: {name: api},
  spec: {type: LoadBalancer, clusterIP: 10.96.0.50, selector: {app: api}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}}`
	farService = `{apiVersion: v1, kind: Service, metadata: {name: far},
  spec: {type: NodePort, clusterIP: 10.96.0.51, selector: {copy: api-2}, ports: [{port: 80, targetPort: 8080, nodePort: 30081}]}}`
	listedService = `{apiVersion: v1, kind: Service, metadata: {name: listed}, spec: {clusterIP: 10.96.0.52, ports: [{port: 80}]}}`
	listedSlice   = `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
 metadata: {name: listed, labels: {kubernetes.io/service-name: listed}},
  addressType: IPv4, ports: [{port: 8081}], endpoints: [{addresses: [192.0.2.3], conditions: {ready: true}}]}`
	webPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: web},
 spec: {endpointSelector: {matchLabels: {app: web}}, egress: [
  {toEndpoints: [{}]},
  {toCIDR: [192.0.2.3/32], toPorts: [{ports: [{port: "53", protocol: UDP}], rules: {dns: [{matchPattern: "*.example.com"}]}},
  {ports: [{port: "8081"}]}]},
  {toFQDNs: [{matchName: shop.example.com}], toPorts: [{ports: [{port: "8080"}]}]}]}}`
	apiPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: api},
 spec: {endpointSelector: {matchLabels: {app: api}}, ingress: [
  {fromEntities: [world]},
  {fromEndpoints: [{matchLabels: {app: web}}], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]},
  {fromEndpoints: [{}], toPorts: [{ports: [{port: "5432", protocol: TCP}]}]}]}}`
	nodePolicy = `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: nodes},
 spec: {nodeSelector: {matchLabels: {name: n2}}, ingress: [
  {fromEntities: [cluster]}, {fromEntities: [world], toPorts: [{ports: [{port: "8080", protocol: TCP}]}]}]}}`
)

// The policies that break something.
const (
	tierPolicy = `{apiVersion: policy.networking.k8s.io/v1alpha1, kind: AdminNetworkPolicy, metadata: {name: lock},
  spec: {priority: 1, subject: {pods: {namespaceSelector: {}, podSelector: {matchLabels: {app: api}}}},
  ingress: [{action: Deny, from: [{namespaces: {}}]}]}}`
	copyPolicy = `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: copy},
  spec: {endpointSelector: {matchLabels: {copy: api-2}}, ingressDeny: [{fromEndpoints: [{}]}]}}`
)

// harmless returns a change that breaks no connection of the test.
func harmless(r *rand.Rand) change { return allHarmless(r)[r.IntN(3)] }

func allHarmless(r *rand.Rand) []change {
	port := fmt.Sprint(9000 + r.IntN(1<<15))
	return []change{
		apply(services,
			`{apiVersion: v1, kind: Service, metadata: {name: mail}, spec: {selector: {app: api}, ports: [{port: PORT}]}}`, "PORT", port),
		apply(policies, `{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: metrics},
  spec: {endpointSelector: {matchLabels: {app: api}}, ingress: [{fromEndpoints: [{}], toPorts: [{ports: [{port: "PORT"}]}]}]}}`,
			"PORT", port),
		apply(policies, `{apiVersion: cilium.io/v2, kind: CiliumClusterwideNetworkPolicy, metadata: {name: agents},
  spec: {nodeSelector: {matchLabels: {name: n2}},
  ingress: [{fromEntities: [world], toPorts: [{ports: [{port: "PORT", protocol: UDP}]}]}]}}`,
			"PORT", port),
	}
}

// breaks returns one change for each reason. Where a client has several ways to dial, r chooses one.
func (w *sharedCluster) breaks(r *rand.Rand) []breakage {
	outside := w.outside.Addr.String()
	get := func(from *testns.NS, client, to string, more ...string) dial {
		at := netip.MustParseAddrPort(to)
		d := dial{try: func(ctx context.Context) error { return httpGet(ctx, from, at) }}
		for _, to := range append(more, at.Addr().String()) {
			d.questions = append(d.questions, &varvev1.WhyRequest{From: client, To: to, Port: fmt.Sprint(at.Port())})
		}
		return d
	}
	byClusterIP := get(w.web, "web", "10.96.0.50:80", "service:api")
	inside := func() dial {
		return []dial{byClusterIP, get(w.web, "web", "192.0.2.80:80"), get(w.web, "web", "192.0.2.2:30080", "node:n2")}[r.IntN(3)]
	}
	byBalancer := get(w.outside.NS, outside, "192.0.2.80:80", "service:api")
	dialBalancer := byBalancer.try
	byBalancer.try = func(ctx context.Context) error {
		if _, err := w.outside.NS.Output(ctx, "ip", "neighbour", "flush", "to", "192.0.2.80"); err != nil {
			return err
		}
		return dialBalancer(ctx)
	}
	farInside, farOutside := get(w.web, "web", "10.96.0.51:80", "service:far"), get(w.outside.NS, outside, "192.0.2.1:30081", "n1")
	request := get(w.web, "web", "10.96.0.50:80")
	request.questions[0].Request = &varvev1.RequestQuestion{Path: "/"}
	database := dial{
		try:       func(context.Context) error { return w.web.ExchangeTCP(netip.AddrPortFrom(w.api1, 5432), dialLimit) },
		questions: []*varvev1.WhyRequest{{From: "web", To: "api-1", Port: "5432"}},
	}
	byName := dial{
		try: func(ctx context.Context) error {
			answer, err := testdns.Ask(w.web, "udp", w.outside.Addr, "shop.example.com.")
			if err != nil || answer.Rcode != dns.RcodeSuccess {
				return fmt.Errorf("the query fails: %w", cmp.Or(err, errRefused))
			}
			return httpGet(ctx, w.web, netip.AddrPortFrom(w.outside.Addr, 8080))
		},
		questions: []*varvev1.WhyRequest{{From: "web", To: "shop.example.com", Port: "8080"}},
	}
	edit := func(name, reason string, d dial, group, manifest, from, to string) breakage {
		return breakage{name: name, reason: reason, dial: d, change: apply(group, manifest, from, to), repair: apply(group, manifest)}
	}
	add := func(name, reason string, d dial, manifest, ref string) breakage {
		return breakage{
			name: name, reason: reason, dial: d, change: apply(policies, manifest), repair: change{group: policies, args: []string{"delete", ref}},
		}
	}
	remove := func(name, reason string, d dial, manifest string, args ...string) breakage {
		return breakage{name: name, reason: reason, dial: d, change: change{group: services, args: args}, repair: apply(services, manifest)}
	}
	lostName := edit("a DNS rule", "dns-refused", byName, policies, webPolicy, "*.example.com", "*.example.org")
	lostName.closes = &varvev1.WhyRequest{From: "web", To: outside, Port: "8080"}
	const onlyOrders = `", protocol: TCP}], rules: {http: [{path: /orders}]}`
	return []breakage{
		edit("a policy", "policy", inside(), policies, apiPolicy, "app: web", "app: shop"),
		add("a tier", "policy", inside(), tierPolicy, "anp/lock"),
		add("one backend", "some-backends", inside(), copyPolicy, "cnp/default/copy"),
		edit("a policy for nodes", "policy", get(w.outside.NS, outside, "192.0.2.2:8080", "node:n2"), policies, nodePolicy, "8080", "22"),
		lostName,
		edit("a rule for requests", "request-refused", request, policies, apiPolicy, `8080", protocol: TCP}]`, "8080"+onlyOrders),
		edit("HTTP rules for a database", "some-requests", database, policies, apiPolicy, `5432", protocol: TCP}]`, "5432"+onlyOrders),
		edit("a selector", "no-backend", farInside, services, farService, "api-2", "api-3"),
		edit("readiness", "no-backend", get(w.web, "web", "10.96.0.52:80", "service:listed"), services, listedSlice, "true", "false"),
		remove("a deleted service", "no-service", []dial{farInside, farOutside}[r.IntN(2)], farService, "delete", "far"),
		edit("a port", "no-port", byClusterIP, services, apiService, "port: 80,", "port: 81,"),
		edit("source ranges", "source-range", byBalancer, services, apiService,
			"selector:", "loadBalancerSourceRanges: [198.51.100.0/24], selector:"),
		edit("internal traffic policy", "no-local-backend", farInside, services,
			farService, "selector:", "internalTrafficPolicy: Local, selector:"),
		edit("external traffic policy", "no-local-backend", farOutside, services,
			farService, "selector:", "externalTrafficPolicy: Local, selector:"),
		edit("an L2 policy", "not-announced", byBalancer, services, l2, "name: n1", "name: n3"),
	}
}
