package policydiff

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

const (
	// other is a value that no selector can name. It is the namespace or label of a stand-in for which any will do.
	other = "(other)"
	// maxCombinations limits the stand-ins that are made from two selectors, or from a selector and a namespace.
	maxCombinations = 2000
	// nameLabel is the label with which a namespace has its own name.
	nameLabel = "kubernetes.io/metadata.name"
)

// selector is a selector of pods or nodes, from a subject or a peer.
type selector struct {
	*policy.Selector
	nodes bool
}

type requirements = []*eventpb.Requirement

// standIns makes parties from selectors.
type standIns struct {
	in        *Input
	known     [2]*podIndex
	selectors []selector // of all policies, each once
	parties   []Party
	named     map[string]bool
}

func newStandIns(in *Input) *standIns {
	s := &standIns{in: in, known: [2]*podIndex{newPodIndex(in.Parties, Old), newPodIndex(in.Parties, New)}, named: map[string]bool{}}
	var all table[string, selector]
	for _, p := range slices.Concat(in.Policies[:]...) {
		for i, spec := range p.Specs {
			all.add(fmt.Sprint(spec.Nodes, spec.Subject.String()), selector{&p.Specs[i].Subject, spec.Nodes})
		}
	}
	for p := range eachPeer(in.Policies) {
		if p.Selector != nil {
			all.add(fmt.Sprint(false, p.Selector.String()), selector{p.Selector, false})
		}
		if p.Nodes != nil {
			all.add(fmt.Sprint(true, p.Nodes.String()), selector{p.Nodes, true})
		}
	}
	s.selectors = all.values
	return s
}

// addUnmatched adds a pod of no known namespace, and stand-ins for what selectors name but no known pod is.
func (s *standIns) addUnmatched() {
	s.add(nil, false)
	for _, x := range s.selectors {
		for _, v := range variants(x.PB().Requirements) {
			if x.nodes || !s.isKnown(v) {
				s.add(v, x.nodes)
			}
		}
	}
	// New labels of a namespace matter for all pods in it that selectors of namespaces could select.
	limit := len(s.parties) + maxCombinations
	for _, ns := range s.relabelled() {
		for _, x := range s.selectors {
			reqs := x.PB().Requirements
			ofPod := slices.DeleteFunc(slices.Clone(reqs), func(r *eventpb.Requirement) bool {
				return strings.HasPrefix(keyOf(r), policy.KeyNamespaceLabelPrefix) && keyOf(r) != policy.KeyNamespaceLabelPrefix+nameLabel
			})
			if len(ofPod) == len(reqs) || len(s.parties) >= limit {
				continue
			}
			for _, v := range variants(append(ofPod, &eventpb.Requirement{Key: "k8s:" + policy.KeyNamespace, Operator: eventpb.Requirement_IN, Values: []string{ns}})) {
				if !s.isKnown(v) {
					s.add(v, false)
				}
			}
		}
	}
}

func (s *standIns) relabelled() (names []string) {
	for _, side := range s.in.Namespaces {
		for name := range side {
			if !maps.Equal(s.in.Namespaces[Old][name], s.in.Namespaces[New][name]) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s *standIns) isKnown(reqs requirements) bool {
	x, err := policy.CompileSelector(&eventpb.Selector{Requirements: reqs})
	return err == nil && (len(s.known[New].matching(&x)) > 0 || len(s.known[Old].matching(&x)) > 0)
}

// addAround adds stand-ins that just match each selector, that just miss it, and that also match a second one.
func (s *standIns) addAround(changed []selector) {
	opposite := map[eventpb.Requirement_Operator]eventpb.Requirement_Operator{
		eventpb.Requirement_NOT_IN: eventpb.Requirement_IN, eventpb.Requirement_DOES_NOT_EXIST: eventpb.Requirement_EXISTS,
	}
	addAll := func(reqs requirements, nodes bool) {
		for _, v := range variants(reqs) {
			s.add(v, nodes)
		}
	}
	for _, x := range changed {
		reqs := x.PB().Requirements
		addAll(reqs, x.nodes)
		for i, r := range reqs {
			if op, ok := opposite[r.Operator]; ok {
				addAll(slices.Replace(slices.Clone(reqs), i, i+1, &eventpb.Requirement{Key: r.Key, Operator: op, Values: r.Values}), x.nodes)
			}
		}
	}
	byNamespace := map[string][]selector{}
	for _, y := range s.selectors {
		byNamespace[namespaceOf(y)] = append(byNamespace[namespaceOf(y)], y)
	}
	tried := 0
	for _, x := range changed {
		partners := s.selectors
		if ns := namespaceOf(x); ns != "" {
			partners = slices.Concat(byNamespace[ns], byNamespace[""])
		}
		for _, y := range partners {
			if tried++; tried > maxCombinations {
				return
			}
			if x.nodes == y.nodes {
				addAll(slices.Concat(x.PB().Requirements, y.PB().Requirements), x.nodes)
			}
		}
	}
}

// namespaceOf returns the only namespace in which a selector selects, or "".
func namespaceOf(s selector) string {
	for _, r := range s.PB().Requirements {
		if keyOf(r) == policy.KeyNamespace && r.Operator == eventpb.Requirement_IN && len(r.Values) == 1 {
			return r.Values[0]
		}
	}
	return ""
}

func keyOf(r *eventpb.Requirement) string {
	_, key, _ := strings.Cut(r.Key, ":")
	return key
}

// variants returns selectors in which each In has one value. Each value is in one of them.
func variants(reqs requirements) []requirements {
	one := func(r *eventpb.Requirement, i int) *eventpb.Requirement {
		return &eventpb.Requirement{Key: r.Key, Operator: r.Operator, Values: r.Values[i : i+1]}
	}
	first := slices.Clone(reqs)
	for i, r := range reqs {
		if r.Operator == eventpb.Requirement_IN {
			first[i] = one(r, 0)
		}
	}
	all := []requirements{first}
	for i, r := range reqs {
		for j := 1; r.Operator == eventpb.Requirement_IN && j < len(r.Values); j++ {
			all = append(all, slices.Replace(slices.Clone(first), i, i+1, one(r, j)))
		}
	}
	return all
}

// add adds a stand-in with just the labels that a variant needs, unless it cannot match the variant.
func (s *standIns) add(reqs requirements, node bool) {
	labels := map[string]string{}
	for _, r := range reqs {
		if node && strings.HasPrefix(r.Key, policy.SourceReserved+":") {
			continue
		}
		if _, has := labels[keyOf(r)]; r.Operator == eventpb.Requirement_EXISTS && !has {
			labels[keyOf(r)] = other
		} else if r.Operator == eventpb.Requirement_IN {
			labels[keyOf(r)] = r.Values[0]
		}
	}
	f := &Form{Node: &fsm.Node{Labels: labels}}
	p := Party{Name: "node " + braces(labels), Kind: StandIn, Forms: [2]*Form{f, f}}
	if !node {
		p = s.pod(labels)
		x, err := policy.CompileSelector(&eventpb.Selector{Requirements: reqs})
		if err != nil || !x.Matches(p.Forms[Old].Labels) && !x.Matches(p.Forms[New].Labels) {
			return
		}
	}
	if !s.named[p.Name] && (!node || len(labels) > 0) { // a node without labels is the entity remote-node
		s.named[p.Name], s.parties = true, append(s.parties, p)
	}
}

// pod returns the stand-in with some labels of a selector. It takes those that are not the pod's own out of the map.
func (s *standIns) pod(labels map[string]string) Party {
	shown := func(key string) string {
		if v := labels[key]; v != other {
			return v
		}
		return ""
	}
	namespace := cmp.Or(shown(policy.KeyNamespace), shown(policy.KeyNamespaceLabelPrefix+nameLabel), other)
	cluster, account := cmp.Or(shown(policy.KeyCluster), s.in.Cluster), shown(policy.KeyServiceAccount)
	ofNamespace := map[string]string{}
	for key, value := range labels {
		name, ok := strings.CutPrefix(key, policy.KeyNamespaceLabelPrefix)
		if ok && name != nameLabel {
			ofNamespace[name] = value
		}
		if ok || key == policy.KeyNamespace || key == policy.KeyCluster || key == policy.KeyServiceAccount {
			delete(labels, key)
		}
	}
	p, remote := Party{Kind: StandIn, Namespace: namespace}, cluster != s.in.Cluster
	for side := range p.Forms {
		inherited := maps.Clone(ofNamespace)
		if known, ok := s.in.Namespaces[side][namespace]; !remote && (ok || s.in.Namespaces[1-side][namespace] != nil) {
			inherited = map[string]string{}
			maps.Copy(inherited, known)
		}
		inherited[nameLabel] = namespace
		p.Forms[side] = &Form{Labels: policy.EndpointLabels(cluster, namespace, inherited, labels, account), Enforcement: s.in.Enforcement, Remote: remote}
	}
	p.shareForms()
	if remote {
		p.Namespace = cluster + "/" + namespace
	}
	if p.Name = p.Namespace; len(ofNamespace) > 0 {
		p.Name += braces(ofNamespace)
	}
	if account != "" {
		labels["serviceAccount"] = account
	}
	p.Name += "/" + braces(labels)
	return p
}

func braces(labels map[string]string) string {
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		parts = append(parts, key+"="+labels[key])
	}
	return "{" + strings.Join(parts, ",") + "}"
}

// changedSelectors returns the selectors in the statements that only one side makes. A statement is an isolation, or
// one peer of a rule with its ports. So names and kinds of policies do not count, and the order only within a tier.
func changedSelectors(policies [2][]*policy.Policy) []selector {
	type statement struct {
		selectors []selector
		made      [2]bool
	}
	var all table[string, *statement]
	for side := range policies {
		note := func(text string, selectors ...selector) {
			all.values[all.add(text, &statement{selectors: selectors})].made[side] = true
		}
		for _, p := range policies[side] {
			for i, spec := range p.Specs {
				subject, head := selector{&p.Specs[i].Subject, spec.Nodes}, fmt.Sprintln(spec.Nodes, spec.Audit, sortedText(&spec.Subject))
				for d, denies := range spec.DefaultDeny {
					if denies {
						note(fmt.Sprint(head, d), subject)
					}
				}
				for _, r := range spec.Rules {
					ports := []string{fmt.Sprint(r.Section, r.AllPorts)}
					for _, port := range r.Ports {
						ports = append(ports, port.String())
					}
					slices.Sort(ports)
					rule := fmt.Sprintln(head, ports)
					if spec.Tier != policy.TierNetworkPolicy {
						rule += fmt.Sprintln(spec.Tier, spec.Priority, r.Index, r.Section.Action())
					}
					if r.AnyPeer {
						note(rule+policy.Peer{Entity: policy.EntityAll}.Key(), subject)
					}
					for _, peer := range r.Peers {
						switch {
						case peer.Selector != nil:
							note(rule+sortedText(peer.Selector), subject, selector{peer.Selector, false})
						case peer.Nodes != nil:
							note(rule+"nodes "+sortedText(peer.Nodes), subject, selector{peer.Nodes, true})
						default:
							note(rule+peer.Key(), subject)
						}
					}
				}
			}
		}
	}
	var changed table[string, selector]
	for _, s := range all.values {
		for _, x := range s.selectors {
			if s.made[Old] != s.made[New] {
				changed.add(fmt.Sprint(x.nodes, x.String()), x)
			}
		}
	}
	return changed.values
}

// sortedText returns a text of a selector that does not depend on whether its labels have the source k8s or any.
func sortedText(s *policy.Selector) string {
	var parts []string
	for _, r := range s.PB().Requirements {
		key := strings.Replace(r.Key, "any:", "k8s:", 1)
		if key == "k8s:"+policy.KeyNamespaceLabelPrefix+nameLabel {
			key = "k8s:" + policy.KeyNamespace
		}
		parts = append(parts, key+" "+r.Operator.String()+" "+strings.Join(r.Values, ","))
	}
	slices.Sort(parts)
	return strings.Join(slices.Compact(parts), ";")
}
