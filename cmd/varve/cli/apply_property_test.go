package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/testkit/testlog"
	"github.com/varve-net/varve/internal/testkit/testseed"
)

// randomFolder returns manifests by their streams. Names are few, so that two folders often have the same ones.
func randomFolder(r *rand.Rand) map[string]string {
	pick := func(choices ...string) string { return choices[r.IntN(len(choices))] }
	object := func(version, kind, metadata, rest string) string {
		return fmt.Sprintf("--- {apiVersion: %s, kind: %s, metadata: {%s}, %s}\n", version, kind, metadata, rest)
	}
	app := func() string { return "{matchLabels: {app: " + pick("web", "db") + "}}" }
	ports := func() string {
		return pick("", ", toPorts: [{ports: [{port: '80'}]}]", ", toPorts: [{ports: [{port: '443'}]}]")
	}
	peer := func() string {
		return pick("Endpoints: ["+app()+"]", "Endpoints: [{matchLabels: {io.cilium.k8s.namespace.labels.trust: high}}]",
			"Entities: [cluster]", "CIDRSet: [{cidrGroupRef: office}]")
	}
	rules := func() string {
		return "endpointSelector: " + app() + ", " + pick("ingress: [{from"+peer()+ports()+"}]", "egress: [{to"+peer()+ports()+"}]",
			"ingress: [{fromEntities: [all]}], ingressDeny: [{from"+peer()+ports()+"}]",
			"egress: [{toServices: [{k8sService: {serviceName: "+pick("a", "out")+", namespace: shop}}]}]")
	}
	all := map[string]string{
		"policy/ccnp/all": object("cilium.io/v2", "CiliumClusterwideNetworkPolicy", "name: all", "spec: {"+rules()+"}"),
		"policy/clnp/top": object("policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy", "name: top",
			"spec: {tier: Admin, priority: 1, subject: {namespaces: {matchLabels: {trust: low}}}, ingress: [{action: "+
				pick("Deny", "Accept")+", from: [{namespaces: {}}]}]}"),
		"policy/ccg/office": object("cilium.io/v2", "CiliumCIDRGroup", "name: office",
			"spec: {externalCIDRs: ["+pick("203.0.113.0/28", "203.0.113.64/28")+"]}"),
		"edge/pool/lan": poolWith("lan", pick("192.0.2.0/28", "192.0.2.8/29", "192.0.2.64/29")),
		"edge/l2/lan": object("cilium.io/v2alpha1", "CiliumL2AnnouncementPolicy",
			"name: lan", "spec: {loadBalancerIPs: true, externalIPs: "+pick("true", "false")+"}"),
		"node/" + testlog.Node: object("v1", "Node", "name: "+testlog.Node+", labels: {rack: "+pick("a", "b")+"}", ""),
		"service/shop/out":     serviceWith("out", "", pick("", "clusterIP: None, ")+"ports: [{port: 80}]"),
		"backends/shop/out-1": object("discovery.k8s.io/v1", "EndpointSlice", "name: out-1, namespace: shop, "+
			"labels: {kubernetes.io/service-name: "+pick("out", "out", "gone")+"}",
			"addressType: IPv4, ports: [{port: 80}], endpoints: [{addresses: ["+pick("203.0.113.1", "203.0.113.65")+"]}]"),
		"export/shop/a": object("multicluster.x-k8s.io/v1alpha1", "ServiceExport", "name: a, namespace: shop", ""),
	}
	for _, name := range []string{"a", "b"} {
		all["service/shop/"+name] = serviceWith(name, pick("", "annotations: {service.varve.net/health-check: tcp}", "labels: {team: x}"),
			pick("", "type: NodePort, ", "type: LoadBalancer, ", "type: LoadBalancer, allocateLoadBalancerNodePorts: false, ",
				"ipFamilyPolicy: PreferDualStack, ", "sessionAffinity: ClientIP, ")+
				"selector: {app: "+pick("web", "db")+"}, ports: [{port: 80, targetPort: "+pick("80", "443")+"}]")
	}
	for _, namespace := range []string{"shop", "bank"} {
		all["namespace/"+namespace] = namespaceWith(namespace, pick("", "trust: high", "trust: low"))
		all["policy/cnp/"+namespace+"/p"] = object("cilium.io/v2", "CiliumNetworkPolicy", "name: p, namespace: "+namespace, "spec: {"+rules()+"}")
		all["policy/np/"+namespace+"/p"] = object("networking.k8s.io/v1", "NetworkPolicy", "name: p, namespace: "+namespace,
			"spec: {podSelector: "+app()+", ingress: [{from: [{namespaceSelector: {matchLabels: {trust: "+
				pick("high", "low")+"}}}], ports: [{port: 80}]}]}")
	}
	group := all["policy/ccg/office"]
	for _, stream := range slices.Sorted(maps.Keys(all)) {
		if r.IntN(5) < 2 {
			delete(all, stream)
		}
	}
	deniesGroup := func(manifest string) bool { return strings.Contains(manifest, "ingressDeny: [{fromCIDRSet") }
	if slices.ContainsFunc(slices.Collect(maps.Values(all)), deniesGroup) { // varve refuses to remove it then
		all["policy/ccg/office"] = group
	}
	if all["service/shop/a"] == "" {
		delete(all, "export/shop/a")
	}
	all["namespace/always"] = namespaceWith("always", "")
	return all
}

// probe is a connection between two endpoints, or to or from an address.
type probe struct {
	from, to string
	port     uint16
}

// verdicts says which probes are open.
func (s *realServer) verdicts(c *api.Client) map[probe]bool {
	open := map[probe]bool{}
	ends := slices.Concat(realEndpoints, []string{"203.0.113.1", "203.0.113.65"})
	for i, from := range ends {
		for j, to := range ends {
			if i == j || min(i, j) >= len(realEndpoints) {
				continue
			}
			for _, port := range []uint16{80, 443, 22} {
				resp, err := c.Policies.Verdict(s.t.Context(),
					connect.NewRequest(&varvev1.VerdictRequest{From: from, To: to, Port: fmt.Sprintf("%d/tcp", port)}))
				if err != nil {
					s.t.Fatal(err)
				}
				open[probe{from, to, port}] = resp.Msg.Allowed
			}
		}
	}
	return open
}

// prediction is what `varve diff -o json` prints.
type prediction struct {
	Objects     []struct{ Stream, Action string }
	Connections struct {
		Parties []struct{ Name string }
		Changes []struct {
			Kind     string
			From, To predictedEnds
			Ports    []struct {
				Protocol    string
				First, Last uint16
			}
		}
	}
}

type predictedEnds struct {
	AllExcept bool
	Names     []string
}

// of returns "opened", "closed" or "".
func (p prediction) of(x probe) string {
	from, to := p.party(x.from), p.party(x.to)
	for _, c := range p.Connections.Changes {
		if c.Kind != "opened" && c.Kind != "closed" {
			continue
		}
		coversSource := slices.Contains(c.From.Names, from) != c.From.AllExcept
		coversDestination := slices.Contains(c.To.Names, to) != c.To.AllExcept
		if !coversSource || !coversDestination {
			continue
		}
		for _, ports := range c.Ports {
			if ports.Protocol == "tcp" && ports.First <= x.port && x.port <= ports.Last {
				return c.Kind
			}
		}
	}
	return ""
}

// party returns the name that the diff has for an end: for an address the narrowest CIDR.
func (p prediction) party(end string) string {
	network := map[string]string{"203.0.113.1": "203.0.113.0/28", "203.0.113.65": "203.0.113.64/28"}[end]
	for _, name := range []string{end, end + "/32", network, "0.0.0.0/0"} {
		if slices.ContainsFunc(p.Connections.Parties, func(x struct{ Name string }) bool { return x.Name == name }) {
			return name
		}
	}
	return end
}

// objects returns the digest of each object, which covers its sets.
func (s *realServer) objects() map[string]string {
	all := map[string]string{}
	for o := range s.log.View().Objects() {
		all[o.Stream] = fmt.Sprintf("%x", fsm.ObjectDigest(o))
	}
	return all
}

func TestOneFolderAfterAnother(t *testing.T) { oneFolderAfterAnother(t, 6) }

func TestOneFolderAfterManyOthers(t *testing.T) { oneFolderAfterAnother(t, 300) }

func oneFolderAfterAnother(t *testing.T, rounds int) {
	t.Helper()
	t.Parallel()
	r := rand.New(rand.NewPCG(testseed.Get(t), uint64(rounds)))
	s := startRealServer(t)
	c, err := api.New(s.socket, api.WithoutSession())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	flips := 0
	for range rounds {
		manifests, files := randomFolder(r), map[string]string{}
		streams := slices.Sorted(maps.Keys(manifests))
		for _, stream := range streams {
			files[fmt.Sprintf("%d/%d.yaml", r.IntN(2), r.IntN(3))] += manifests[stream]
		}
		dir := folderWith(t, files)
		first, before := s.objects(), s.verdicts(c)

		var predicted prediction
		diff := s.want(exit.No, "diff --prune --set default -o json "+dir)
		if err := json.Unmarshal([]byte(diff.stdout), &predicted); err != nil {
			t.Fatal(err)
		}
		s.want(exit.Yes, "apply --prune --set default "+dir)
		revision, second := s.log.View().Revision(), s.objects()
		if got := slices.Sorted(maps.Keys(second)); !slices.Equal(got, streams) {
			t.Fatalf("the objects are\n%v, want\n%v", got, streams)
		}
		s.want(exit.Yes, "diff --prune --set default "+dir)
		for x, open := range s.verdicts(c) {
			want := map[[2]bool]string{{false, true}: "opened", {true, false}: "closed"}[[2]bool{before[x], open}]
			if got := predicted.of(x); got != want {
				t.Fatalf("%+v: the diff says %q, want %q; the folder is\n%v\nand the diff\n%v", x, got, want, files, predicted)
			}
			flips += min(len(want), 1)
		}

		written := s.want(exit.Yes, "get -o yaml").stdout
		again := s.run(written, "apply", "--prune", "--set", "default", "-")
		if !strings.Contains(again.stdout, fmt.Sprintf(": %d unchanged; nothing was recorded", len(streams))) {
			t.Fatalf("applying what get has written: %+v\n%s", again, written)
		}

		s.want(exit.Yes, fmt.Sprint("log revert ", revision))
		if d := cmp.Diff(first, s.objects()); d != "" || !maps.Equal(before, s.verdicts(c)) {
			t.Fatalf("the revert does not give the first folder:\n%s", d)
		}
		s.want(exit.Yes, "apply --prune --set default "+dir)
	}
	if flips < 5*rounds {
		t.Errorf("only %d verdicts have changed", flips)
	}
}
