package policydiff

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// standIns makes parties from selectors.
type standIns struct {
	refused []string // for [Result.Refused]
	selectors
	in    *Input
	ports *madeUpPorts
	// relabelledNamespaces are those whose labels change.
	relabelledNamespaces []string
	// used has the stand-ins of the result, by name.
	used table[string, Peer]
	// outside has the entities and the ranges, which are the same in all comparisons.
	outside []Peer
}

func newStandIns(in *Input) *standIns {
	s := &standIns{in: in, ports: makeUpPorts(in), relabelledNamespaces: in.relabelled()}
	if !in.KnownOnly {
		s.addUnmatched()
	}
	s.outside = slices.Concat(entities(in.Policies, slices.Concat(in.Peers, s.used.values)), ranges(in.Policies, in.RangeNames))
	return s
}

// partiesWith returns the parties of a comparison that has some stand-ins.
func (s *standIns) partiesWith(standIns []Peer) []Peer {
	parties := slices.Concat(s.in.Peers, standIns)
	slices.SortFunc(parties, func(a, b Peer) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return append(parties, s.outside...)
}

// comparison returns one with the stand-ins of the result.
func (s *standIns) comparison() *comparison {
	return newComparison(s.in, s.in.Policies, s.partiesWith(s.used.values))
}

// addUnmatched adds a pod of no known namespace, and stand-ins for what selectors name but no known pod is.
func (s *standIns) addUnmatched() {
	everyPod := s.with(pods)
	for _, p := range slices.Concat(s.in.Policies[:]...) {
		for i := range p.Specs {
			s.ofSubject(&p.Specs[i])
		}
	}
	for p := range eachPeer(s.in.Policies) {
		s.ofPeer(p)
	}
	known := [2]*podIndex{newPodIndex(s.in.Peers, Old), newPodIndex(s.in.Peers, New)}
	for _, x := range s.values {
		for _, labels := range s.choices(x.target, x.reqs).variants() {
			isKnown := func(index *podIndex) bool {
				return slices.ContainsFunc(index.matching(x.Selector), func(i int) bool {
					p := &s.in.Peers[i]
					return x.standsFor(p) && hasAll(p.Forms[index.side].Labels, labels)
				})
			}
			if x.target == pods && x != everyPod && slices.ContainsFunc(known[:], isKnown) {
				continue
			}
			if p := s.party(x.target, labels); p.Name != "" && slices.ContainsFunc(p.Forms[:], x.matches) {
				s.used.add(p.Name, p)
				x.standIns = append(x.standIns, p.Name)
			}
		}
	}
}

// hasAll reports whether a pod has the labels whose value matters.
func hasAll(have policy.Labels, want map[string]string) bool {
	for key, value := range want {
		if got, _ := have.Get(policy.SourceK8s, key); value != other && got != value {
			return false
		}
	}
	return true
}

// choices is solve for a stand-in. A pod is in the local cluster if it can be.
func (s *standIns) choices(t target, reqs requirements) choices {
	c := solve(reqs)
	in := c[policy.KeyCluster]
	namesNoCluster := in == nil || in[0] == other
	if c != nil && t == pods && namesNoCluster {
		c[policy.KeyCluster] = []string{other}
		if solve(reqs, requirements{hasLabel(policy.KeyCluster, s.in.Cluster)}) != nil {
			delete(c, policy.KeyCluster)
		}
	}
	return c
}

// party returns the stand-in with just some labels. A node without labels has no name: an entity stands for it.
func (s *standIns) party(t target, labels map[string]string) Peer {
	labels = maps.Clone(labels)
	if t == pods {
		return s.pod(labels)
	}
	_, servesAPI := labels[apiServerLabel]
	maps.DeleteFunc(labels, func(key, _ string) bool { return strings.Contains(key, ":") })
	f := &Form{Node: &fsm.Node{Labels: labels, KubeAPIServer: servesAPI}}
	p := Peer{Kind: StandIn, Forms: [2]*Form{f, f}}
	switch {
	case len(labels) == 0:
	case servesAPI:
		p.Name = string(policy.EntityKubeAPIServer) + " " + braces(labels)
	default:
		p.Name = "node " + braces(labels)
	}
	return p
}

// pod returns the stand-in with some labels of a selector. It takes those that are not the pod's own out of the map.
func (s *standIns) pod(labels map[string]string) Peer {
	namespace, cluster := cmp.Or(labels[policy.KeyNamespace], other), cmp.Or(labels[policy.KeyCluster], s.in.Cluster)
	account, remote := cmp.Or(labels[policy.KeyServiceAccount], other), cluster != s.in.Cluster
	known := !remote && (s.in.Namespaces[Old][namespace] != nil || s.in.Namespaces[New][namespace] != nil)
	ofNamespace := map[string]string{}
	for key, value := range labels {
		name, ok := strings.CutPrefix(key, policy.KeyNamespaceLabelPrefix)
		if ok && !known {
			ofNamespace[name] = value
		}
		derived := key == policy.KeyNamespace || key == policy.KeyCluster || key == policy.KeyServiceAccount
		if ok || derived || strings.Contains(key, ":") {
			delete(labels, key)
		}
	}
	p := Peer{Kind: StandIn, Namespace: namespace}
	for side := range p.Forms {
		inherited := maps.Clone(ofNamespace)
		if known {
			maps.Copy(inherited, s.in.Namespaces[side][namespace])
		}
		inherited[nameLabel] = namespace
		p.Forms[side] = &Form{
			Labels: policy.EndpointLabels(cluster, namespace, inherited, labels, account),
			Ports:  s.ports.all, Enforcement: s.in.Enforcement, Remote: remote,
		}
	}
	p.shareForms()
	if remote {
		p.Namespace = cluster + "/" + namespace
	}
	p.Name = p.Namespace
	if len(ofNamespace) > 0 {
		p.Name += braces(ofNamespace)
	}
	if account != other {
		labels["serviceAccount"] = account
	}
	p.Name += "/" + braces(labels)
	return p
}

// relabelled returns x within each namespace whose labels meet it on one side only.
func (s *standIns) relabelled(x *selector, side int) (all []*selector) {
	if len(s.relabelledNamespaces) == 0 || !slices.ContainsFunc(x.reqs, isOfNamespace) {
		return nil
	}
	part := s.with(pods, slices.DeleteFunc(slices.Clone(x.reqs), func(r *eventpb.Requirement) bool { return !isOfNamespace(r) })...)
	for _, name := range s.relabelledNamespaces {
		meets := func(side int) bool {
			return part.Matches(policy.EndpointLabels(s.in.Cluster, name, s.in.Namespaces[side][name], nil, ""))
		}
		if meets(side) && !meets(1-side) {
			all = append(all, cmp.Or(s.with(x.target, append(slices.Clip(x.reqs), hasLabel(policy.KeyNamespace, name))...), x))
		}
	}
	return all
}

func braces(labels map[string]string) string {
	var parts []string
	for _, key := range slices.Sorted(maps.Keys(labels)) {
		parts = append(parts, key+"="+labels[key])
	}
	return "{" + strings.Join(parts, ",") + "}"
}
