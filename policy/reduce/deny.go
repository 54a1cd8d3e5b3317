package reduce

import (
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
)

// denyMore replaces the parts of a deny rule that have the problems by parts that include them.
func (r *reducer) denyMore(at place, rule object, problems []*policy.FieldError) {
	kind := peerKind(at, rule)
	for _, p := range problems {
		r.note(at.path, p, widen(at, rule, kind, p))
	}
	// A rule with neither peers nor ports would deny nothing.
	if peerKind(at, rule) == "" && len(list(rule, "toPorts"))+len(list(rule, "icmps")) == 0 {
		setPeers(at, rule, "Entities", "all")
	}
}

// widen mends one problem of a deny rule that named its peers by this kind.
func widen(at place, rule object, kind string, p *policy.FieldError) (effect string) {
	field, _, _ := strings.Cut(p.Path, "[")
	items, index, own := enclosing(rule, p.Path)
	var item object
	if items != nil {
		item, _ = items[index].(object)
	}
	inner := strings.TrimPrefix(p.Path, own+".")
	besidePorts := item[inner] != nil && inner != "ports" && len(list(item, "ports")) > 0
	switch {
	case field == "toPorts" && besidePorts:
		delete(item, inner)
		return "this rule denies the whole ports"
	case field == "toPorts", field == "icmps", p.Code == policy.CodeNamedNodePort:
		delete(rule, "toPorts")
		delete(rule, "icmps")
		return "this rule denies all ports and protocols"
	case p.Path == "":
		clear(rule)
		return "this rule denies everything"
	case field != at.prefix()+kind && kind != "": // a rule has one kind of peers, so this field can only narrow it
		delete(rule, p.Path)
		return "this rule denies without that condition"
	case kind == "Nodes":
		setPeers(at, rule, "Entities", "remote-node")
		return "this rule denies all other nodes"
	case slices.Contains([]string{"Groups", "FQDNs", "CIDR", "CIDRSet"}, kind):
		setPeers(at, rule, "CIDR", "0.0.0.0/0", "::/0")
		return "this rule denies all addresses outside the cluster"
	}
	delete(rule, p.Path)
	setPeers(at, rule, "Entities", "all")
	return "this rule denies all peers"
}

func setPeers(at place, rule object, kind string, peers ...any) {
	for _, k := range peerKinds {
		delete(rule, at.prefix()+k)
	}
	rule[at.prefix()+kind] = peers
}

var opposite = map[string]string{"In": "NotIn", "NotIn": "In", "Exists": "DoesNotExist", "DoesNotExist": "Exists"}

// require replaces fromRequires or toRequires. A requirement narrows all rules for the subject, also those of
// other policies. So it becomes a deny rule for the pods that do not meet it.
func require(at place, rule object) (effect string) {
	var others []any
	deny := func(key, operator, values any) {
		name, _ := operator.(string)
		others = append(others, object{"matchExpressions": []any{
			object{"key": key, "operator": opposite[name], "values": values},
			object{"key": policy.KeyNamespace, "operator": "Exists"},
			object{"key": policy.KeyCluster, "operator": "Exists"},
		}})
	}
	for _, selector := range objects(rule, at.prefix()+"Requires") {
		labels := child(selector, "matchLabels")
		for _, key := range slices.Sorted(maps.Keys(labels)) {
			deny(key, "In", []any{labels[key]})
		}
		for _, e := range objects(selector, "matchExpressions") {
			deny(e["key"], e["operator"], e["values"])
		}
	}
	delete(rule, at.prefix()+"Requires")
	if len(others) == 0 {
		return "the rule holds without it"
	}
	if !at.denies() && peerKind(at, rule) == "" { // its ports alone would be open to everybody
		clear(rule)
	}
	section := strings.TrimSuffix(at.section, "Deny") + "Deny"
	at.spec[section] = append(list(at.spec, section), object{at.prefix() + "Endpoints": others})
	return "all pods that do not meet it are denied"
}
