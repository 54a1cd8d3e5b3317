package policy

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/varve-net/varve/log/eventpb"
)

// Limits of Kubernetes' definitions for the lists of rules, peers and ports. The predecessors allow more.
const (
	maxTierItems      = 25
	maxAdminTierItems = 100
)

// tierDialect has what differs between ClusterNetworkPolicy and its predecessors.
type tierDialect struct {
	spec        schema
	tier        eventpb.Tier // if the spec has no field for it
	actions     map[string]eventpb.Rule_Action
	egressPeers []string
	ports       string // the field of a rule
	port        func(w *walker, v *value, path string) []*eventpb.Port
	most        int // items of a list
}

var tierDialects = map[Kind]*tierDialect{
	KindClusterNetworkPolicy: {
		spec:        schema{fields: []string{"tier", "priority", "subject", "ingress", "egress"}},
		actions:     map[string]eventpb.Rule_Action{"Accept": eventpb.Rule_ACCEPT, "Deny": eventpb.Rule_DENY, "Pass": eventpb.Rule_PASS},
		egressPeers: []string{"namespaces", "pods", "nodes", "networks", "domainNames"},
		ports:       "protocols", port: (*walker).tierProtocol, most: maxTierItems,
	},
	KindAdminNetworkPolicy: {
		spec: schema{fields: []string{"priority", "subject", "ingress", "egress"}}, tier: eventpb.Tier_TIER_ADMIN,
		actions:     map[string]eventpb.Rule_Action{"Allow": eventpb.Rule_ACCEPT, "Deny": eventpb.Rule_DENY, "Pass": eventpb.Rule_PASS},
		egressPeers: []string{"namespaces", "pods", "nodes", "networks", "domainNames"},
		ports:       "ports", port: (*walker).adminPort, most: maxAdminTierItems,
	},
	KindBaselineAdminNetworkPolicy: {
		spec: schema{fields: []string{"subject", "ingress", "egress"}}, tier: eventpb.Tier_TIER_BASELINE,
		actions:     map[string]eventpb.Rule_Action{"Allow": eventpb.Rule_ACCEPT, "Deny": eventpb.Rule_DENY},
		egressPeers: []string{"namespaces", "pods", "nodes", "networks"},
		ports:       "ports", port: (*walker).adminPort, most: maxAdminTierItems,
	},
}

var tierNames = map[string]eventpb.Tier{"Admin": eventpb.Tier_TIER_ADMIN, "Baseline": eventpb.Tier_TIER_BASELINE}

// tierSpec reads the spec of a ClusterNetworkPolicy, or of a predecessor.
func (w *walker) tierSpec(o object, ref Ref) []*eventpb.PolicySpec {
	dialect := tierDialects[ref.Kind]
	v, path := w.required(o, "spec", "give "+strings.Join(dialect.spec.fields, ", "))
	if v == nil {
		return nil
	}
	spec, ok := w.object(v, path, dialect.spec)
	if !ok {
		return nil
	}
	pb := &eventpb.PolicySpec{Tier: dialect.tier, Priority: maxPriority}
	if ref.Kind == KindClusterNetworkPolicy {
		pb.Tier = oneOfWords(w, spec, "tier", tierNames)
	}
	if ref.Kind != KindBaselineAdminNetworkPolicy {
		pb.Priority = w.requiredNumber(spec, "priority", 0, maxPriority)
	} else if ref.Name != "" && ref.Name != DefaultName {
		w.invalid(o.v.line, fieldPath(fieldPath(o.path, "metadata"), "name"), "a cluster has only one BaselineAdminNetworkPolicy",
			`name it "default", or write a ClusterNetworkPolicy with tier: Baseline`)
	}
	if subject, p := w.required(spec, "subject", "write namespaces: {} for all pods"); subject != nil {
		if field, v, p := w.oneField(subject, p, schema{fields: podFields}); v != nil {
			pb.Subject = w.tierPods(field, v, p).pb()
		}
	}
	pb.Ingress = w.tierRules(spec, Ingress, dialect)
	pb.Egress = w.tierRules(spec, Egress, dialect)
	if v, path := spec.get("egress"); v != nil && deniesOwnQuestions(pb.Egress) {
		w.warn(v.line, path,
			"has domainNames, but denies the questions to DNS servers: unless an earlier policy accepts them, no name is resolved",
			"accept or pass port 53 of the DNS servers before the rule that denies")
	}
	return []*eventpb.PolicySpec{pb}
}

func (w *walker) tierRules(spec object, d Direction, dialect *tierDialect) (rules []*eventpb.Rule) {
	list, path := spec.get(d.String())
	if list == nil {
		return nil
	}
	peers, other := "to", "from"
	if d == Ingress {
		peers, other = other, peers
	}
	s := schema{
		fields: []string{"name", "action", peers, dialect.ports},
		hints:  map[string]string{other: "write " + peers, "ports": "write " + dialect.ports, "protocols": "write " + dialect.ports},
	}
	for i, v := range w.shortList(list, path, dialect.most) {
		if o, ok := w.object(v, indexPath(path, i), s); ok {
			rules = append(rules, w.tierRule(o, d, peers, dialect))
		}
	}
	return rules
}

func (w *walker) tierRule(o object, d Direction, peers string, dialect *tierDialect) *eventpb.Rule {
	pb := &eventpb.Rule{Action: oneOfWords(w, o, "action", dialect.actions)}
	if v, p := o.get("name"); v != nil {
		pb.Name, _ = w.str(v, p)
		if utf8.RuneCountInString(pb.Name) > maxRuleName {
			w.invalid(v.line, p, fmt.Sprintf("has more than %d characters", maxRuleName), "shorten it")
		}
	}
	unknown := false
	if list, path := w.required(o, peers, "write [{namespaces: {}}] for all pods"); list != nil {
		for i, item := range w.filledList(list, path, dialect.most, "give at least one peer") {
			more, known := w.tierPeer(item, indexPath(path, i), d, pb.Action, dialect)
			pb.Peers, unknown = append(pb.Peers, more...), unknown || !known
		}
	}
	if list, path := o.get(dialect.ports); list != nil {
		for i, item := range w.filledList(list, path, dialect.most, "remove it for all protocols and ports") {
			pb.Ports = append(pb.Ports, dialect.port(w, item, indexPath(path, i))...)
		}
		pb.Ports = uniquePorts(pb.Ports)
		pb.NoPort = len(pb.Ports) == 0
		if slices.ContainsFunc(pb.Ports, func(p *eventpb.Port) bool { return p.Name != "" }) &&
			slices.ContainsFunc(pb.Peers, func(p *eventpb.Peer) bool { return p.GetEndpoints() == nil }) {
			w.invalid(list.line, path, "only pods have named ports, not networks, nodes or domainNames", "write the number, or two rules")
		}
	}
	switch {
	case !unknown:
		return pb
	case pb.Action == eventpb.Rule_ACCEPT:
		return &eventpb.Rule{Action: pb.Action, Name: pb.Name}
	default:
		return &eventpb.Rule{Action: eventpb.Rule_DENY, Name: pb.Name, AnyPeer: true}
	}
}

// required returns a field like [object.get], and reports it if it is missing.
func (w *walker) required(o object, name, remedy string) (*value, string) {
	v, path := o.get(name)
	if v == nil {
		w.invalid(o.v.line, path, "missing", remedy)
	}
	return v, path
}

// requiredNumber reads a field that must be a number in a range.
func (w *walker) requiredNumber(o object, name string, low, high uint16) uint32 {
	remedy := fmt.Sprintf("give a number from %d to %d", low, high)
	v, path := w.required(o, name, remedy)
	if v == nil {
		return 0
	}
	if n, err := strconv.ParseInt(v.text, 10, 64); err != nil || n < int64(low) || n > int64(high) {
		w.invalid(v.line, path, fmt.Sprintf("%.40q is not allowed", v.text), remedy)
		return 0
	}
	n, _ := w.integer(v, path, int64(low), int64(high))
	return uint32(n) //nolint:gosec // it is in the range
}

// oneOfWords reads a field that must be one of some words.
func oneOfWords[T any](w *walker, o object, name string, words map[string]T) (meaning T) {
	remedy := "use one of " + strings.Join(slices.Sorted(maps.Keys(words)), ", ")
	v, path := w.required(o, name, remedy)
	if v == nil {
		return meaning
	}
	word, ok := w.str(v, path)
	meaning, known := words[word]
	if ok && !known {
		w.invalid(v.line, path, fmt.Sprintf("unknown %s %.80q", name, word), remedy)
	}
	return meaning
}

// oneField reads a mapping that must have exactly one field of a schema. The value is nil if it has reported a problem.
func (w *walker) oneField(v *value, path string, s schema) (name string, field *value, fieldAt string) {
	before := len(w.errs)
	o, _ := w.object(v, path, s)
	switch {
	case len(w.errs) > before:
	case len(v.fields) == 0:
		w.invalid(v.line, path, "is empty", "give one of "+strings.Join(s.fields, ", "))
	case len(v.fields) > 1:
		w.invalid(v.line, path, "has both "+v.fields[0].key+" and "+v.fields[1].key, "give only one of them here")
	case v.fields[0].val.kind == kindNull:
		w.invalid(v.fields[0].line, fieldPath(path, v.fields[0].key), "has no value", "give one; an empty selector, {}, selects all")
	default:
		name = v.fields[0].key
		field, fieldAt = o.get(name)
	}
	return name, field, fieldAt
}

// filledList is [walker.list] for a list that must not be empty.
func (w *walker) filledList(v *value, path string, most int, remedy string) iter.Seq2[int, *value] {
	if v.kind == kindList && len(v.items) == 0 {
		w.invalid(v.line, path, "is empty", remedy)
	}
	return w.shortList(v, path, most)
}

// shortList is [walker.list] for a list whose limit is Kubernetes'.
func (w *walker) shortList(v *value, path string, most int) iter.Seq2[int, *value] {
	if len(v.items) > most {
		w.invalid(v.line, path, fmt.Sprintf("has %d entries, but Kubernetes allows at most %d", len(v.items), most),
			"move some to another rule or policy")
		return func(func(int, *value) bool) {}
	}
	return w.list(v, path, most)
}
