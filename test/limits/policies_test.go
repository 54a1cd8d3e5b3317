package limits

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

func (c *cluster) applyPolicies(text string) error {
	policies, _, err := policy.Parse("", []byte(text), policy.Options{})
	for _, p := range policies {
		if err == nil {
			err = c.append(eventpb.Role_ROLE_ADMIN, &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policy.StoredPolicy(p.Set)}})
		}
	}
	return err
}

const subject = "endpointSelector: {matchLabels: {app: client}}"

func cilium(spec string) string {
	return "--- {apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: p}, " + spec + "}\n"
}

func egress(rules string) string { return cilium("spec: {" + subject + ", egress: [" + rules + "]}") }

func port(i int) string { return fmt.Sprintf(`{port: "%d", protocol: TCP}`, 1+2*i) }

// app gives the last of n items the label of the server.
func app(i, n int) string {
	if i == n-1 {
		return "server"
	}
	return fmt.Sprint("other-", i)
}

// group returns a CiliumCIDRGroup, and a policy that allows it.
func group(n int, cidr func(i int) string) string {
	return "--- {apiVersion: cilium.io/v2, kind: CiliumCIDRGroup, metadata: {name: g, labels: {use: partners}}, spec: {externalCIDRs: [" +
		list(n, func(i int) string { return `"` + cidr(i) + `"` }) + "]}}\n" +
		egress("{toCIDRSet: [{cidrGroupSelector: {matchLabels: {use: partners}}}]}")
}

func hostRange(i int) string { return ipv4(i) + "/32" }

// tier returns a policy of the Admin tier in which n rules deny. rule has no braces and no action.
func tier(kind string, n int, rule func(i int) string) string {
	head := "apiVersion: policy.networking.k8s.io/v1alpha1, kind: AdminNetworkPolicy, spec: {"
	if kind == "clnp" {
		head = "apiVersion: policy.networking.k8s.io/v1beta1, kind: ClusterNetworkPolicy, spec: {tier: Admin, "
	}
	return "{metadata: {name: p}, " + head + "priority: 1, subject: {namespaces: {}}, egress: [" +
		list(n, func(i int) string { return "{action: Deny, " + rule(i) + "}" }) + "]}}"
}

// policyLimit is a limit, and a manifest with n of the items that it counts.
type policyLimit struct {
	name            string
	limit           int
	manifest        func(n int) string
	allowed, denied string // destinations of the client; one depends on the last item
}

func policyLimits() []policyLimit {
	network := func(i int) string { return "{networks: [" + hostRange(i) + "]}" }
	once := func(text string) func(int) string { return func(int) string { return text } }
	return []policyLimit{
		{"specs", 256, func(n int) string {
			return cilium("specs: [" + list(n, func(i int) string {
				return "{" + subject + ", egress: [{toPorts: [{ports: [" + port(i) + "]}]}]}"
			}) + "]")
		}, "server 511", "server 513"},
		{"rules", 4096, func(n int) string {
			return egress(list(n, func(i int) string {
				return "{toEndpoints: [{matchLabels: {app: " + app(i, n) +
					", k8s:io.cilium.k8s.policy.serviceaccount: default}}], toPorts: [{ports: [" + port(i) + "]}]}"
			}))
		}, "server 8191", "server 8189"},
		{"peers", 4096, func(n int) string {
			return egress("{toEndpoints: [" + list(n, func(i int) string { return "{matchLabels: {app: " + app(i, n) + "}}" }) + "]}")
		}, "server 80", ipv4(0) + " 80"},
		{"ranges as peers", 4096, func(n int) string { return egress("{toCIDR: [" + list(n, hostRange) + "]}") },
			ipv4(4095) + " 80", ipv4(4096) + " 80"},
		{"ports", 4096, func(n int) string {
			return egress("{toPorts: [" + list(n, func(i int) string { return "{ports: [" + port(i) + "]}" }) + "]}")
		}, "server 8191", "server 8193"},
		{"ports of an entry", 40, func(n int) string { return egress("{toPorts: [{ports: [" + list(n, port) + "]}]}") },
			"server 79", "server 81"},
		{"requirements", 256, func(n int) string { // varve adds the namespace and the cluster
			return egress("{toEndpoints: [{matchExpressions: [" + numbered(n-2, "{key: k%d, operator: DoesNotExist}") + "]}]}")
		}, "server 80", ipv4(0) + " 80"},
		{"values", 1024, func(n int) string {
			return egress("{toEndpoints: [{matchExpressions: [{key: app, operator: In, values: [" + list(n, func(i int) string {
				return app(i, n)
			}) + "]}]}]}")
		}, "server 80", ipv4(0) + " 80"},
		{"exceptions", 1024, func(n int) string {
			return egress("{toCIDRSet: [{cidr: 100.0.0.0/8, except: [" + list(n, hostRange) + "]}]}")
		}, ipv4(1024) + " 80", ipv4(1023) + " 80"},
		{"DNS rules", 1024, func(n int) string {
			return egress(`{toPorts: [{ports: [{port: "53"}], rules: {dns: [` + numbered(n, "{matchName: n%d.example.com}") + "]}}]}")
		}, "server 53/udp n1023.example.com", "server 53/udp n1024.example.com"},
		{"IPv4 ranges of a group", 32768, func(n int) string { return group(n, hostRange) }, ipv4(32767) + " 80", ipv4(32768) + " 80"},
		{"IPv6 ranges of a group", 32768, func(n int) string { // each has 28 characters
			return group(n, func(i int) string { return fmt.Sprintf("2001:db8:1234:%x::1234/128", 0x1000+i) })
		}, "2001:db8:1234:8fff::1234 80", "2001:db8:1234:9000::1234 80"},
		{"rules of a tier", 25, func(n int) string {
			return tier("clnp", n, func(i int) string { return "to: [" + network(i) + "]" })
		}, ipv4(25) + " 80", ipv4(24) + " 80"},
		{"peers of a tier", 25, func(n int) string { return tier("clnp", 1, once("to: ["+list(n, network)+"]")) },
			ipv4(25) + " 80", ipv4(24) + " 80"},
		{"networks of a tier", 25, func(n int) string {
			return tier("clnp", 1, once("to: [{networks: ["+list(n, hostRange)+"]}]"))
		}, ipv4(25) + " 80", ipv4(24) + " 80"},
		{"protocols of a tier", 25, func(n int) string {
			return tier("clnp", 1, once("to: [{namespaces: {}}], protocols: ["+numbered(n, "{tcp: {destinationPort: {number: 1%02d}}}")+"]"))
		}, "server 125", "server 124"},
		{"rules of a predecessor", 100, func(n int) string {
			return tier("anp", n, func(i int) string { return "to: [" + network(i) + "]" })
		}, ipv4(100) + " 80", ipv4(99) + " 80"},
		{"peers of a predecessor", 100, func(n int) string { return tier("anp", 1, once("to: ["+list(n, network)+"]")) },
			ipv4(100) + " 80", ipv4(99) + " 80"},
		{"ports of a predecessor", 100, func(n int) string {
			return tier("anp", 1, once("to: [{namespaces: {}}], ports: ["+numbered(n, "{portNumber: {port: 1%03d}}")+"]"))
		}, "server 1100", "server 1099"},
	}
}

func TestPolicies(t *testing.T) {
	t.Parallel()
	for _, c := range policyLimits() {
		t.Run(c.name, func(t *testing.T) {
			full := atAndPast(t, c.limit, func(x *cluster, n int) error { return x.applyPolicies(c.manifest(n)) })
			full.expect("client "+c.allowed, true)
			full.expect("client "+c.denied, false)
		})
	}
}

func TestSizeAsJSON(t *testing.T) {
	t.Parallel()
	const before, after = `{"apiVersion":"cilium.io/v2","kind":"CiliumCIDRGroup","metadata":{"annotations":{"a":"`,
		`"},"name":"g"},"spec":{"externalCIDRs":[]}}`
	atAndPast(t, 1<<20, func(c *cluster, n int) error {
		return c.applyPolicies(before + strings.Repeat("x", n-len(before)-len(after)) + after)
	})
}

func TestGroupOfMachines(t *testing.T) {
	t.Parallel()
	g := &policy.Group{File: "g"}
	full := atAndPast(t, 32768, func(c *cluster, n int) error {
		var members []*eventpb.GroupMember
		for i := range n {
			members = append(members, &eventpb.GroupMember{
				Address: netip.MustParseAddr(ipv4(i)).AsSlice(), Machine: fmt.Sprint("i-0123456789ab", i),
			})
		}
		err := c.applyPolicies(egress("{toGroups: [{file: {name: g}}]}"))
		for some := range slices.Chunk(members, 4096) {
			if err == nil {
				err = c.append(eventpb.Role_ROLE_ADMIN, &eventpb.Event{Payload: &eventpb.Event_GroupChanged{
					GroupChanged: &eventpb.GroupChanged{Id: g.ID(), Group: g.PB(), Members: some},
				}})
			}
		}
		return err
	})
	full.expect("client "+ipv4(32767)+" 80", true)
	full.expect("client "+ipv4(32768)+" 80", false)
}
