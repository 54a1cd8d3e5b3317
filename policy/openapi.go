package policy

import (
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/openapi"
)

// OpenAPI returns the schemas of spec and specs for the CRD of one of Cilium's kinds, by the name of the field. They have
// the fields that [Parse] knows, also those that it refuses as unsupported, and accept all that it accepts.
func OpenAPI(kind Kind) map[string]any {
	if kind == KindCiliumCIDRGroup {
		return openapi.Schema{"spec": cidrGroupSpecSchema.openAPI("externalCIDRs")}
	}
	spec := func() openapi.Schema {
		s := specSchema.openAPI()
		s["oneOf"] = openapi.Requiring("endpointSelector", "nodeSelector")
		s["anyOf"] = openapi.Requiring("ingress", "egress", "ingressDeny", "egressDeny")
		return s
	}
	return openapi.Schema{"spec": spec(), "specs": openapi.List(spec(), maxSpecs)}
}

// openAPI returns the schema of a mapping that must have some fields.
func (s schema) openAPI(required ...any) openapi.Schema {
	fields := openapi.Schema{"description": openapi.String()} // see pruneInert
	for _, name := range s.fields {
		fields[name] = s.openAPIOf(name)
	}
	for _, name := range slices.Sorted(maps.Keys(s.unsupported)) {
		fields[name] = openapi.Anything()
	}
	object := openapi.Object(fields)
	if len(required) > 0 {
		object["required"] = required
	}
	return object
}

// portNumbers matches 0 to 65535.
const portNumbers = `^([0-9]{1,4}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])$`

// openAPIOf returns the schema of one field's value; nil if it has none, which a test forbids.
func (s schema) openAPIOf(name string) openapi.Schema {
	cidr := openapi.Schema{"type": "string", "format": "cidr"}
	in, out := &peerFieldsByDirection[Ingress], &peerFieldsByDirection[Egress]
	switch name {
	case "endpointSelector", "nodeSelector", "cidrGroupSelector", "selector":
		return selectorSchema.openAPI()
	case "matchLabels":
		return openapi.Labels()
	case "matchExpressions":
		return openapi.List(requirementSchema.openAPI("key", "operator"), maxRequirements)
	case "operator":
		return openapi.OneOf(slices.Sorted(maps.Keys(operators)))
	case "labels":
		if slices.Contains(s.fields, "region") {
			return openapi.Labels()
		}
		return openapi.List(openapi.Anything(), maxRequirements)
	case "log":
		return logSchema.openAPI()
	case "enableDefaultDeny":
		return defaultDenySchema.openAPI()
	case "ingress", "egress":
		if slices.Equal(s.fields, defaultDenySchema.fields) {
			return openapi.Bool()
		}
		return openapi.List(map[string]schema{"ingress": in.allow, "egress": out.allow}[name].openAPI(), maxRules)
	case "ingressDeny":
		return openapi.List(in.deny.openAPI(), maxRules)
	case "egressDeny":
		return openapi.List(out.deny.openAPI(), maxRules)

	case in.endpoints, out.endpoints, in.nodes, out.nodes:
		return openapi.List(selectorSchema.openAPI(), maxPeers)
	case in.entities, out.entities:
		return openapi.List(openapi.OneOf(Entities()), maxPeers)
	case in.cidr, out.cidr:
		return openapi.List(cidr, maxPeers)
	case in.cidrSet, out.cidrSet:
		set := cidrSetSchema.openAPI()
		set["oneOf"] = openapi.Requiring("cidr", "cidrGroupRef", "cidrGroupSelector")
		return openapi.List(set, maxPeers)
	case "cidr":
		return cidr
	case "except":
		return openapi.List(cidr, maxExcept)
	case "externalCIDRs":
		return openapi.List(cidr, maxRanges)
	case in.groups, out.groups:
		return openapi.List(groupSchema.openAPI(), maxPeers)
	case "aws":
		return awsGroupSchema.openAPI()
	case "file":
		return fileGroupSchema.openAPI("name")
	case "securityGroupsIds", "securityGroupsNames", "vpcNames", "subnetNames":
		return openapi.List(openapi.String(), maxGroupTerms)
	case out.services:
		return openapi.List(toServiceSchema.openAPI(), maxPeers)
	case "k8sService":
		return serviceNameSchema.openAPI()
	case "k8sServiceSelector":
		return serviceSelectorSchema.openAPI("selector")
	case out.fqdns, "dns":
		names := fqdnSchema.openAPI()
		names["anyOf"] = openapi.Requiring(fqdnSchema.fields...)
		return openapi.List(names, max(maxPeers, maxNames))
	case "values", "headers", "serverNames":
		return openapi.List(openapi.String(), max(maxValues, maxNames))
	case "description", "key", "value", "name", "namespace", "serviceName", "region", "cidrGroupRef", "matchName", "matchPattern",
		"path", "method", "host":
		return openapi.String()
	}
	return openAPIOfPorts(name)
}

// openAPIOfPorts is openAPIOf for the fields of toPorts and icmps. A deny rule has fewer, but the follower of Kubernetes
// reduces one with more.
func openAPIOfPorts(name string) openapi.Schema {
	switch name {
	case "toPorts":
		return openapi.List(toPortsSchema.openAPI(), maxPorts)
	case "ports":
		return openapi.List(portSchema.openAPI(), maxPortsEntry)
	case "port":
		return openapi.NumberOr(65535, portNumbers+"|"+portNameSchema.String()+"|^$")
	case "endPort":
		return openapi.NumberOr(65535, portNumbers)
	case "protocol":
		return openapi.Matching("^(?i:" + strings.Join(slices.Concat(slices.Sorted(maps.Keys(protocols)), portless), "|") + ")$")
	case "rules":
		return l7Schema.openAPI()
	case "http":
		return openapi.List(httpSchema.openAPI(), maxRules)
	case "headerMatches":
		return openapi.List(headerSchema.openAPI("name"), maxValues)
	case "mismatch":
		return openapi.OneOf(mismatchActions)
	case "secret":
		return secretSchema.openAPI("name")
	case "icmps":
		return openapi.List(icmpsSchema.openAPI(), maxPorts)
	case "fields":
		return openapi.List(icmpFieldSchema.openAPI("type"), maxPortsEntry)
	case "family":
		return openapi.OneOf(append(slices.Sorted(maps.Keys(icmpTypes)), ""))
	case "type":
		names := slices.Concat(slices.Sorted(maps.Keys(icmpTypes["IPv4"])), slices.Sorted(maps.Keys(icmpTypes["IPv6"])))
		return openapi.NumberOr(255, "^([0-9]{1,3}|"+strings.Join(names, "|")+")$")
	}
	return nil
}
