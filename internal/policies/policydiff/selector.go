package policydiff

import (
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const (
	// other is a value that no selector can name. It is the namespace or label of a stand-in for which any will do.
	other = "(other)"
	// nameLabel is the label with which a namespace has its own name.
	nameLabel = "kubernetes.io/metadata.name"
	// apiServerLabel is the label of the nodes that run an API server.
	apiServerLabel = policy.SourceReserved + ":" + string(policy.EntityKubeAPIServer)
)

// target says what a selector selects.
type target int

const (
	pods  target = iota
	hosts        // nodes as the subject of a policy
	nodes        // nodes as peers
)

type requirements = []*eventpb.Requirement

// selector is the selector of a subject or a peer.
type selector struct {
	*policy.Selector
	target target
	reqs   requirements
	// text does not depend on whether labels have the source k8s or any.
	text string
	// standIns has the names of the stand-ins that are there because no known party matches.
	standIns []string
}

type selectorKey struct {
	target target
	text   string
}

// selectors has each selector once.
type selectors struct{ table[selectorKey, *selector] }

func (t *selectors) of(s *policy.Selector, target target) *selector {
	key := selectorKey{target, s.String()}
	if n, ok := t.numbers[key]; ok {
		return t.values[n]
	}
	x := &selector{Selector: s, target: target, reqs: s.PB().Requirements}
	var parts []string
	for _, r := range x.reqs {
		parts = append(parts, keyOf(r)+" "+r.Operator.String()+" "+strings.Join(r.Values, ","))
	}
	slices.Sort(parts)
	x.text = strings.Join(slices.Compact(parts), ";")
	t.add(key, x)
	return x
}

func (t *selectors) ofSubject(spec *policy.Spec) *selector {
	if spec.Nodes {
		return t.of(&spec.Subject, hosts)
	}
	return t.of(&spec.Subject, pods)
}

// ofPeer returns nil if the peer is no selector.
func (t *selectors) ofPeer(p *policy.Peer) *selector {
	switch {
	case p.Selector != nil:
		return t.of(p.Selector, pods)
	case p.Nodes != nil:
		return t.of(p.Nodes, nodes)
	}
	return nil
}

func (t *selectors) ofPeers(peers []policy.Peer) (all []*selector) {
	for i := range peers {
		if x := t.ofPeer(&peers[i]); x != nil {
			all = append(all, x)
		}
	}
	return all
}

// with returns the selector for some requirements; nil if they are too many.
func (t *selectors) with(target target, reqs ...*eventpb.Requirement) *selector {
	s, err := policy.CompileSelector(&eventpb.Selector{Requirements: reqs})
	if err != nil {
		return nil
	}
	return t.of(&s, target)
}

// matches reports whether x selects a pod or a node.
func (x *selector) matches(f *Form) bool {
	switch {
	case x.target == pods:
		return f.isPod() && x.Matches(f.Labels)
	case f == nil || f.Node == nil:
		return false
	case x.target == nodes:
		return x.Matches(policy.NodeLabels(f.base(), f.Node.PeerLabels()))
	}
	labels := policy.NodeLabels(abi.IdentityHost, f.Node.AllLabels())
	if f.Node.KubeAPIServer {
		labels = policy.NewLabels(append(labels, policy.Label{Source: policy.SourceReserved, Key: string(policy.EntityKubeAPIServer)})...)
	}
	return x.Matches(labels)
}

// namespace returns the only namespace in which x selects, or "".
func (x *selector) namespace() string {
	for _, r := range x.reqs {
		if keyOf(r) == policy.KeyNamespace && r.Operator == eventpb.Requirement_IN && len(r.Values) == 1 {
			return r.Values[0]
		}
	}
	return ""
}

// standsFor reports whether the rows of a known party that x matches can answer for x. A party that comes or goes does so
// only if x names one of its own labels. Otherwise a new workload could hide what a rule does for the whole namespace.
func (x *selector) standsFor(p *Peer) bool {
	return p.isLasting() || x.namesOwnLabel()
}

func (x *selector) namesOwnLabel() bool {
	return slices.ContainsFunc(x.reqs, func(r *eventpb.Requirement) bool {
		key := keyOf(r)
		aboutPlace := key == policy.KeyNamespace || key == policy.KeyCluster || isOfNamespace(r)
		return r.Operator == eventpb.Requirement_IN && !aboutPlace
	})
}

// asksForReserved reports whether x can match entities.
func (x *selector) asksForReserved() bool {
	return slices.ContainsFunc(x.reqs, func(r *eventpb.Requirement) bool {
		return strings.HasPrefix(r.Key, policy.SourceReserved+":") && !isNegative(r)
	})
}

// implies reports whether y selects all that x can select.
func (x *selector) implies(y *selector) bool {
	if x == y {
		return true
	}
	if x.target != y.target {
		return false
	}
	onlyXHasEntities := x.target == pods && x.asksForReserved() && !y.asksForReserved()
	return !onlyXHasEntities && every(y.reqs, func(r *eventpb.Requirement) bool { return solve(x.reqs, requirements{opposite(r)}) == nil })
}

// overlaps reports whether some labels match both selectors.
func (x *selector) overlaps(y *selector) bool {
	return x.target == y.target && solve(x.reqs, y.reqs) != nil
}

// keyOf returns the label that a requirement is about. It has a source only if that is not the usual one.
func keyOf(r *eventpb.Requirement) string {
	switch source, key, _ := strings.Cut(r.Key, ":"); {
	case source != policy.SourceK8s && source != policy.SourceAny:
		return r.Key
	case key == policy.KeyNamespaceLabelPrefix+nameLabel:
		return policy.KeyNamespace
	default:
		return key
	}
}

func isOfNamespace(r *eventpb.Requirement) bool {
	return strings.HasPrefix(keyOf(r), policy.KeyNamespaceLabelPrefix)
}

// isForeign reports whether a requirement asks for a label from another source than Kubernetes.
func isForeign(r *eventpb.Requirement) bool { return !isNegative(r) && strings.Contains(keyOf(r), ":") }

// isNegative reports whether one more label can break a requirement.
func isNegative(r *eventpb.Requirement) bool {
	return r.Operator == eventpb.Requirement_NOT_IN || r.Operator == eventpb.Requirement_DOES_NOT_EXIST
}

var opposites = map[eventpb.Requirement_Operator]eventpb.Requirement_Operator{
	eventpb.Requirement_IN: eventpb.Requirement_NOT_IN, eventpb.Requirement_NOT_IN: eventpb.Requirement_IN,
	eventpb.Requirement_EXISTS: eventpb.Requirement_DOES_NOT_EXIST, eventpb.Requirement_DOES_NOT_EXIST: eventpb.Requirement_EXISTS,
}

func opposite(r *eventpb.Requirement) *eventpb.Requirement {
	return &eventpb.Requirement{Key: r.Key, Operator: opposites[r.Operator], Values: r.Values}
}

// hasLabel returns the requirement for a label, whose key is a result of keyOf.
func hasLabel(key, value string) *eventpb.Requirement {
	if !strings.Contains(key, ":") {
		key = policy.SourceK8s + ":" + key
	}
	if value == other {
		return &eventpb.Requirement{Key: key, Operator: eventpb.Requirement_EXISTS}
	}
	return &eventpb.Requirement{Key: key, Operator: eventpb.Requirement_IN, Values: []string{value}}
}

// hasLabels returns the requirements for all of some labels.
func hasLabels(labels map[string]string) (reqs requirements) {
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		reqs = append(reqs, hasLabel(key, labels[key]))
	}
	return reqs
}

// choices has the labels that some requirements need, each with the values that it may have.
type choices map[string][]string

// solve returns nil if no labels meet all requirements.
func solve(lists ...requirements) choices {
	all, c := slices.Concat(lists...), choices{}
	for _, r := range all {
		if key := keyOf(r); r.Operator == eventpb.Requirement_IN {
			if _, has := c[key]; !has {
				c[key] = slices.Clone(r.Values)
			}
			c[key] = slices.DeleteFunc(c[key], func(v string) bool { return !slices.Contains(r.Values, v) })
		}
	}
	for _, r := range all {
		if key := keyOf(r); r.Operator == eventpb.Requirement_EXISTS && c[key] == nil {
			c[key] = []string{other}
		}
	}
	for _, r := range all {
		key := keyOf(r)
		values, has := c[key]
		if has && r.Operator == eventpb.Requirement_NOT_IN {
			c[key] = slices.DeleteFunc(values, func(v string) bool { return slices.Contains(r.Values, v) })
		}
		if has && (len(c[key]) == 0 || r.Operator == eventpb.Requirement_DOES_NOT_EXIST) {
			return nil
		}
	}
	return c
}

// variants returns sets of labels. Each value is in one of them.
func (c choices) variants() []map[string]string {
	if c == nil {
		return nil
	}
	first := map[string]string{}
	for key, values := range c {
		first[key] = values[0]
	}
	all := []map[string]string{first}
	for _, key := range slices.Sorted(maps.Keys(c)) {
		for _, value := range c[key][1:] {
			labels := maps.Clone(first)
			labels[key] = value
			all = append(all, labels)
		}
	}
	return all
}

// combinations yields all sets of labels.
func (c choices) combinations(yield func(map[string]string) bool) {
	keys, labels := slices.Sorted(maps.Keys(c)), map[string]string{}
	var from func(i int) bool
	from = func(i int) bool {
		if i == len(keys) {
			return yield(maps.Clone(labels))
		}
		return every(c[keys[i]], func(value string) bool {
			labels[keys[i]] = value
			return from(i + 1)
		})
	}
	if c != nil {
		from(0)
	}
}
