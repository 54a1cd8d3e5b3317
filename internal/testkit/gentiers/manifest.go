package gentiers

import (
	"maps"
	"slices"

	"pgregory.net/rapid"
)

// object is a part of a manifest.
type object = map[string]any

// Values from which manifests are made. The networks are nested, and cover pods, nodes and the world.
var (
	networks = []string{
		"0.0.0.0/0", "0.0.0.0/0", "10.0.0.0/8", "10.0.0.0/23", "10.0.1.0/24", "10.0.2.0/24", "10.0.1.2/31", "10.0.2.2/32", "10.0.2.0/25",
		"192.0.2.0/24", "192.0.2.2/31", "192.0.2.1/32", "192.0.2.128/25", "8.8.8.8/32", "169.254.0.0/16",
		"::/0", "::/0", "::/80", "fd00::/16", "fd00:1::/64", "fd00:2::2/127", "2001:db8::/32", "2001:db8::2/128", "2001:db8:8000::/33",
	}
	domains    = []string{"a.io", "*.a.io", "B.io.", "*.b.io", "x.a.io"}
	dnsNames   = []string{"a.io.", "x.a.io.", "y.x.a.io.", "b.io.", "x.b.io.", "xa.io."}
	rulePorts  = []int{1, 53, 80, 80, 81, 127, 128, 65535}
	portNames  = []string{"http", "dns"}
	transports = []string{"TCP", "TCP", "UDP", "SCTP"}
)

func oneOf[T any](t *rapid.T, what string, values ...T) T {
	return rapid.SampledFrom(values).Draw(t, what)
}

// sometimes is true about once in n times. rapid prefers small numbers, so the rare value is in the middle.
func sometimes(t *rapid.T, what string, n int) bool {
	return rapid.IntRange(0, n-1).Draw(t, what) == n/2
}

func list[T any](t *rapid.T, what string, least, most int, draw func() T) []T {
	out := make([]T, rapid.IntRange(least, most).Draw(t, what))
	for i := range out {
		out[i] = draw()
	}
	return out
}

func someOf(t *rapid.T, what string, values []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(list(t, what, 1, 2, func() string { return oneOf(t, what, values...) }))))
}

func labels(t *rapid.T) map[string]string {
	out := map[string]string{}
	for _, key := range []string{"app", "role"} {
		if v := oneOf(t, key, "a", "b", ""); v != "" {
			out[key] = v
		}
	}
	return out
}

func selector(t *rapid.T) object {
	key := oneOf(t, "key", "app", "role")
	switch operator := oneOf(t, "operator", "all", "all", "all", "equal", "equal", "In", "NotIn", "Exists", "DoesNotExist"); operator {
	case "all":
		return object{}
	case "equal":
		return object{"matchLabels": object{key: oneOf(t, "value", "a", "b")}}
	case "In", "NotIn":
		return object{"matchExpressions": []object{{"key": key, "operator": operator, "values": someOf(t, "values", []string{"a", "b"})}}}
	default:
		return object{"matchExpressions": []object{{"key": key, "operator": operator}}}
	}
}

func namespaceSelector(t *rapid.T) object {
	if sometimes(t, "by name", 6) {
		return object{"matchLabels": object{namespaceNameLabel: oneOf(t, "namespace", namespaces...)}}
	}
	return selector(t)
}

func workloads(t *rapid.T) object {
	if rapid.Bool().Draw(t, "pods") {
		return object{"pods": object{"namespaceSelector": namespaceSelector(t), "podSelector": selector(t)}}
	}
	return object{"namespaces": namespaceSelector(t)}
}

func portRange(t *rapid.T) (first, last int) {
	a, b := oneOf(t, "port", rulePorts...), oneOf(t, "port", rulePorts...)
	if rapid.Bool().Draw(t, "one port") {
		return a, a
	}
	return min(a, b), max(a, b)
}

// manifest draws a policy of any kind. With audit, some are in audit mode.
func manifest(t *rapid.T, audit bool) object {
	kind := oneOf(t, "kind", "ClusterNetworkPolicy", "CiliumClusterwideNetworkPolicy",
		"ClusterNetworkPolicy", "NetworkPolicy", "ClusterNetworkPolicy",
		"AdminNetworkPolicy", "BaselineAdminNetworkPolicy", "CiliumNetworkPolicy")
	metadata := object{"name": oneOf(t, "name", "default", "a", "m", "z")}
	if audit && sometimes(t, "audit", 3) {
		metadata["annotations"] = object{"policy.varve.net/audit-mode": "Enabled"}
	}
	m := object{"kind": kind, "metadata": metadata}
	switch kind {
	case "ClusterNetworkPolicy":
		m["apiVersion"], m["spec"] = "policy.networking.k8s.io/"+oneOf(t, "version", "v1beta1", "v1alpha2"), tieredSpec(t, kind)
	case "BaselineAdminNetworkPolicy":
		metadata["name"] = "default"
		fallthrough
	case "AdminNetworkPolicy":
		m["apiVersion"], m["spec"] = "policy.networking.k8s.io/v1alpha1", tieredSpec(t, kind)
	case "NetworkPolicy":
		metadata["namespace"] = oneOf(t, "namespace", namespaces...)
		m["apiVersion"], m["spec"] = "networking.k8s.io/v1", networkPolicySpec(t)
	case "CiliumNetworkPolicy":
		metadata["namespace"] = oneOf(t, "namespace", namespaces...)
		fallthrough
	default:
		m["apiVersion"], m["spec"] = "cilium.io/v2", ciliumSpec(t)
	}
	return m
}

func tieredSpec(t *rapid.T, kind string) object {
	spec := object{"subject": workloads(t)}
	if kind != "BaselineAdminNetworkPolicy" {
		spec["priority"] = oneOf(t, "priority", 0, 9, 10, 1000)
	}
	if kind == "ClusterNetworkPolicy" {
		spec["tier"] = oneOf(t, "tier", "Admin", "Baseline")
	}
	spec["egress"] = list(t, "egress", 0, 4, func() object { return tieredRule(t, kind, "to") })
	spec["ingress"] = list(t, "ingress", 0, 2, func() object { return tieredRule(t, kind, "from") })
	return spec
}

// tieredRule draws a rule whose peers are in the field "from" or "to".
func tieredRule(t *rapid.T, kind, field string) object {
	action := oneOf(t, "action", "Deny", "Accept", "Pass")
	mayHaveNames := action == "Accept" && kind != "BaselineAdminNetworkPolicy"
	switch {
	case action == "Accept" && kind != "ClusterNetworkPolicy":
		action = "Allow"
	case action == "Pass" && kind == "BaselineAdminNetworkPolicy":
		action = "Deny"
	}
	onlyPods := true
	r := object{"action": action, field: list(t, "peers", 1, 2, func() object {
		peer := oneOf(t, "peer", "networks", "domainNames", "pods", "nodes", "pods")
		switch {
		case sometimes(t, "unknown peer", 25):
			return oneOf(t, "unknown", object{}, object{"serviceAccounts": object{"name": "x"}})
		case peer == "pods" || field == "from":
			return workloads(t)
		}
		switch onlyPods = false; {
		case peer == "nodes":
			return object{peer: selector(t)}
		case peer == "domainNames" && mayHaveNames:
			return object{peer: someOf(t, peer, domains)}
		}
		return object{"networks": someOf(t, "networks", networks)}
	})}
	if sometimes(t, "named rule", 3) {
		r["name"] = "some rule"
	}
	old := kind != "ClusterNetworkPolicy"
	if ports := list(t, "ports", 0, 2, func() object { return tieredPort(t, old, onlyPods) }); len(ports) > 0 && old {
		r["ports"] = ports
	} else if len(ports) > 0 {
		r["protocols"] = ports
	}
	return r
}

func tieredPort(t *rapid.T, old, mayBeNamed bool) object {
	if mayBeNamed && sometimes(t, "named port", 3) {
		return object{map[bool]string{true: "namedPort", false: "destinationNamedPort"}[old]: oneOf(t, "port name", portNames...)}
	}
	transport := oneOf(t, "transport", transports...)
	field := map[string]string{"TCP": "tcp", "UDP": "udp", "SCTP": "sctp"}[transport]
	switch first, last := portRange(t); {
	case old && first == last:
		return object{"portNumber": object{"protocol": transport, "port": first}}
	case old && transport == "TCP":
		return object{"portRange": object{"start": first, "end": last}}
	case old:
		return object{"portRange": object{"protocol": transport, "start": first, "end": last}}
	case first == last:
		return object{field: object{"destinationPort": object{"number": first}}}
	default:
		return object{field: object{"destinationPort": object{"range": object{"start": first, "end": last}}}}
	}
}

// merged returns the fields of both objects.
func merged(a, b object) object {
	maps.Copy(a, b)
	return a
}
