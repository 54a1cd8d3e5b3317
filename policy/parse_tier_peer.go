package policy

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

var (
	// podFields are the fields of a subject, and of an ingress peer.
	podFields  = []string{"namespaces", "pods"}
	podsSchema = schema{fields: []string{"namespaceSelector", "podSelector"}}

	// misplacedPeers are kinds of peers that exist, but not in every rule.
	misplacedPeers = map[string]string{
		"nodes":             "only an egress rule can have it",
		"networks":          "only an egress rule can have it",
		"domainNames":       "only an egress rule of a ClusterNetworkPolicy or AdminNetworkPolicy can have it",
		"podSelector":       "put it below pods",
		"namespaceSelector": "write namespaces, or put it below pods",
		"ipBlock":           "write networks, in an egress rule",
	}

	// domainLabel is one label of a name in domainNames. As in the CRD, its first character may also be one of
	// those between Z and a, such as '_'.
	domainLabel = regexp.MustCompile(`^[[:alnum:]\x5b-\x60]([-\w]*[[:alnum:]])?$`)
)

// tierPeer reads one entry of from or to. known is false if the entry is of a kind that a later version of Kubernetes'
// definition may have. Then the whole rule must fail closed.
func (w *walker) tierPeer(
	v *value, path string, d Direction, action eventpb.Rule_Action, dialect *tierDialect,
) (peers []*eventpb.Peer, known bool) {
	s := schema{fields: dialect.egressPeers, hints: misplacedPeers}
	if d == Ingress {
		s.fields = podFields
	}
	recognised := func(f field) bool {
		_, code := s.suggest(f.key)
		return code == CodeMisspelt || s.hints[f.key] != "" || slices.Contains(s.fields, f.key)
	}
	if v.kind == kindMap && !slices.ContainsFunc(v.fields, recognised) {
		w.warnOfUnknownPeer(v, path, action, s)
		return nil, false
	}
	switch name, v, path := w.oneField(v, path, s); name {
	case "namespaces", "pods":
		peers = append(peers, endpointsPeer(w.requireLocalCluster(w.tierPods(name, v, path)).pb()))
	case "nodes":
		ts, _ := w.selector(v, path, k8sKey)
		peers = append(peers, nodesPeer(ts))
	case "networks":
		for i, item := range w.filledList(v, path, maxTierItems, "give at least one range") {
			if p, ok := w.prefix(item, indexPath(path, i)); ok {
				peers = append(peers, &eventpb.Peer{Peer: &eventpb.Peer_Network{Network: p.String()}})
			}
		}
	case "domainNames":
		if action == eventpb.Rule_DENY || action == eventpb.Rule_PASS {
			w.invalid(v.line, path, "only a rule that accepts can have it",
				"accept the names that may be reached, and deny networks in a later rule")
		}
		for i, item := range w.filledList(v, path, maxTierItems, "give at least one name") {
			if name, ok := w.domainName(item, indexPath(path, i)); ok {
				peers = append(peers, &eventpb.Peer{Peer: &eventpb.Peer_Fqdn{Fqdn: name.PB()}})
			}
		}
	}
	return peers, true
}

func (w *walker) warnOfUnknownPeer(v *value, path string, action eventpb.Rule_Action, s schema) {
	what, effect := "has no known kind of peer", "denies everything"
	if len(v.fields) > 0 {
		what = fmt.Sprintf("%.80q is no known kind of peer", v.fields[0].key)
	}
	if action == eventpb.Rule_ACCEPT {
		effect = "accepts nothing"
	}
	w.addWarning(CodeFailsClosed, v.line, path, what+", so this rule "+effect, "use one of "+strings.Join(s.fields, ", "))
}

// tierPods reads one of podFields. The result selects only workloads.
func (w *walker) tierPods(name string, v *value, path string) (ts terms) {
	if name == "namespaces" {
		ts, _ = w.selector(v, path, namespaceKey)
		return ts.require(KeyNamespace)
	}
	o, ok := w.object(v, path, podsSchema)
	if !ok {
		return nil
	}
	if namespaces, p := o.get("namespaceSelector"); namespaces != nil {
		ts, _ = w.selector(namespaces, p, namespaceKey)
	}
	if pods, p := w.required(o, "podSelector", "write podSelector: {} for all pods of these namespaces"); pods != nil {
		more, _ := w.selector(pods, p, k8sKey)
		ts = append(ts, more...)
	}
	return ts.require(KeyNamespace)
}

// domainName reads an entry of domainNames. Its "*." stands for one or more labels, like "**." of a [FQDNSelector].
func (w *walker) domainName(v *value, path string) (FQDNSelector, bool) {
	text, ok := w.str(v, path)
	if !ok {
		return FQDNSelector{}, false
	}
	name, wild := strings.CutPrefix(text, "*.")
	labels := strings.Split(strings.TrimSuffix(name, "."), ".")
	if wild {
		name = "**." + name
	}
	if len(labels) < 2 || slices.ContainsFunc(labels, func(l string) bool { return !domainLabel.MatchString(l) }) {
		w.invalid(v.line, path, fmt.Sprintf("%.80q is no domain name", text), `write at least two labels, like example.com or "*.example.com"`)
		return FQDNSelector{}, false
	}
	if i := strings.IndexAny(name, "[\\]^`"); i >= 0 {
		w.warn(v.line, path, fmt.Sprintf("matches nothing: no host has %q in its name", name[i]), "remove that character")
		return FQDNSelector{}, false
	}
	s := canonicalFQDN(name)
	return s, w.fitsDNS(s, v.line, path)
}

// deniesOwnQuestions reports whether some egress rules have domainNames, and the first of the others that could be about
// DNS denies a whole address family.
func deniesOwnQuestions(rules []*eventpb.Rule) bool {
	isName := func(p *eventpb.Peer) bool { return p.GetFqdn() != nil }
	isDNS := func(p *eventpb.Port) bool { return p.Name != "" || (p.First <= 53 && 53 <= p.Last) }
	if !slices.ContainsFunc(rules, func(r *eventpb.Rule) bool { return slices.ContainsFunc(r.Peers, isName) }) {
		return false
	}
	for _, r := range rules {
		switch {
		case len(r.Ports) > 0 && !slices.ContainsFunc(r.Ports, isDNS):
		case r.Action == eventpb.Rule_DENY:
			if slices.ContainsFunc(r.Peers, func(p *eventpb.Peer) bool { return strings.HasSuffix(p.GetNetwork(), "/0") }) {
				return true
			}
		case slices.ContainsFunc(r.Peers, func(p *eventpb.Peer) bool { return !isName(p) }):
			return false
		}
	}
	return false
}
