package gentiers

import (
	"strconv"

	"pgregory.net/rapid"
)

func networkPolicySpec(t *rapid.T) object {
	rule := func(field string) func() object {
		return func() object {
			return object{field: list(t, "peers", 0, 2, func() object {
				if sometimes(t, "ipBlock", 3) {
					return object{"ipBlock": ipBlock(t)}
				}
				return object{"namespaceSelector": namespaceSelector(t), "podSelector": selector(t)}
			}), "ports": list(t, "ports", 0, 2, func() object { return middlePort(t, func(port int) any { return port }) })}
		}
	}
	spec := object{"podSelector": selector(t)}
	types := someOf(t, "policyTypes", []string{"Egress", "Ingress"})
	for _, direction := range types {
		if direction == "Egress" {
			spec["egress"] = list(t, "egress", 0, 2, rule("to"))
		} else {
			spec["ingress"] = list(t, "ingress", 0, 2, rule("from"))
		}
	}
	return merged(spec, object{"policyTypes": types})
}

func ipBlock(t *rapid.T) object {
	if sometimes(t, "except", 3) {
		return object{"cidr": "0.0.0.0/0", "except": []string{oneOf(t, "except", "192.0.2.128/25", "8.8.8.8/32", "10.0.0.0/8")}}
	}
	return object{"cidr": oneOf(t, "cidr", networks...)}
}

// middlePort draws a port. number returns a port's number as the kind writes it.
func middlePort(t *rapid.T, number func(int) any) object {
	port := object{"protocol": oneOf(t, "transport", transports...)}
	first, last := portRange(t)
	switch {
	case sometimes(t, "named port", 5):
		return merged(port, object{"port": oneOf(t, "port name", portNames...)})
	case first < last:
		port["endPort"] = last
	}
	return merged(port, object{"port": number(first)})
}

func ciliumSpec(t *rapid.T) object {
	spec := object{"endpointSelector": selector(t)}
	if rapid.Bool().Draw(t, "does not isolate") {
		spec["enableDefaultDeny"] = object{"ingress": false, "egress": false}
	}
	for range rapid.IntRange(1, 4).Draw(t, "rules") {
		section := oneOf(t, "section", "egress", "ingress", "egress", "egressDeny", "ingressDeny")
		rules, _ := spec[section].([]object)
		spec[section] = append(rules, ciliumRule(t, section))
	}
	return spec
}

func ciliumRule(t *rapid.T, section string) object {
	prefix, r := "to", object{}
	if section[0] == 'i' {
		prefix = "from"
	}
	switch peer := oneOf(t, "peer", "Nodes", "FQDNs", "Entities", "Endpoints", "CIDRSet"); {
	case peer == "FQDNs" && section == "egress":
		r["toFQDNs"] = []object{
			oneOf(t, "name", object{"matchName": "a.io"}, object{"matchPattern": "*.a.io"}, object{"matchPattern": "**.b.io"}),
		}
	case peer == "Nodes", peer == "Endpoints":
		r[prefix+peer] = []object{selector(t)}
	case peer == "CIDRSet":
		r[prefix+peer] = []object{ipBlock(t)}
	default:
		r[prefix+"Entities"] = []string{oneOf(t, "entity", "all", "world", "cluster", "host", "remote-node", "kube-apiserver")}
	}
	allows := section == "egress" || section == "ingress"
	switch ports := oneOf(t, "ports", "all", "http", "some", "some", "dns"); {
	case ports == "http" && allows:
		r["toPorts"] = []object{{"ports": []object{{"port": "80", "protocol": "TCP"}}, "rules": object{"http": []object{{"path": "/open"}}}}}
	case ports == "dns" && section == "egress" && r["toFQDNs"] == nil:
		r["toPorts"] = []object{{"ports": []object{{"port": "53", "protocol": "UDP"}}, "rules": object{"dns": []object{{"matchName": "a.io"}}}}}
	case ports != "all":
		r["toPorts"] = []object{{"ports": []object{middlePort(t, func(port int) any { return strconv.Itoa(port) })}}}
	}
	return r
}
