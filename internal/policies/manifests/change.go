package manifests

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/internal/x/selector"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// nameLabel is the label with which a namespace has its own name.
const nameLabel = "kubernetes.io/metadata.name"

// Change is two sides, laid over a cluster.
type Change struct {
	policydiff.Input
	// Set has the policies of the new side that the old one lacks or has otherwise. Deleted has those that it drops.
	Set     []*policy.Policy
	Deleted []policy.Ref
	// Gaps name objects that change in a way that the comparison may not see.
	Gaps     []finding.Gap
	Warnings []string

	sides [2]*Side
	base  fsm.View
}

// Combine lays each side over a cluster, which may be empty. Whatever either side has replaces the cluster's object of
// that name on both sides. enforcement is for the workloads that are not in the cluster.
func Combine(sides [2]*Side, cluster fsm.View, enforcement fsm.Enforcement) (*Change, error) {
	c := &Change{sides: sides, base: cluster, Gaps: undecided(sides)}
	c.Complete = !sides[0].incomplete && !sides[1].incomplete && len(sides[0].opaque)+len(sides[1].opaque) == 0
	c.Unread = unreadOf(sides)
	c.Cluster, c.Enforcement = cluster.Cluster(), enforcement
	c.L7NeedsIsolation = cluster.Revision() == 0 || cluster.Corrected(fsm.CorrectionL7WithoutIsolation) // a new cluster has it
	if len(sides[0].places)+len(sides[1].places)+len(sides[0].opaque)+len(sides[1].opaque) == 0 &&
		!sides[0].incomplete && !sides[1].incomplete {
		return nil, errors.New("neither side has a policy, workload, service or namespace; name the folders with the manifests")
	}
	c.Warnings = slices.Concat(sides[0].warnings, sides[1].warnings)
	if w := sides[policydiff.New].passed.Warning(); w != nil {
		c.Warnings = append(c.Warnings, w.Problem)
	}
	before, after := sides[policydiff.Old].policies, sides[policydiff.New].policies
	for _, ref := range slices.SortedFunc(maps.Keys(after), policy.Ref.Compare) {
		if before[ref] == nil || before[ref].Set.Manifest != after[ref].Set.Manifest {
			c.Set = append(c.Set, after[ref])
		}
	}
	for _, ref := range slices.SortedFunc(maps.Keys(before), policy.Ref.Compare) {
		if after[ref] == nil {
			c.Deleted = append(c.Deleted, ref)
		}
	}
	namespaces, nodes, policies := map[string]map[string]string{}, map[string]map[string]string{}, map[policy.Ref]*policy.Policy{}
	for ns := range cluster.Namespaces() {
		namespaces[ns.Name] = ns.Labels
	}
	for p := range cluster.Policies() {
		policies[p.Policy.Ref] = p.Policy
	}
	for n := range cluster.Nodes() {
		if !n.Left {
			nodes[n.Name] = n.AllLabels()
		}
	}
	c.Namespaces = overlay(namespaces, sides[0].namespaces, sides[1].namespaces)
	for side, all := range overlay(policies, before, after) {
		c.Policies[side] = slices.SortedFunc(maps.Values(all), func(a, b *policy.Policy) int { return a.Ref.Compare(b.Ref) })
	}
	c.Gaps = append(c.Gaps, c.unusedGroups()...)
	c.resolve()
	c.locate()
	c.addWorkloads()
	c.addEndpoints()
	c.addNodes(overlay(nodes, sides[0].nodes, sides[1].nodes))
	c.warnOfUnknownNamespaces()
	slices.Sort(c.Warnings)
	c.Warnings = slices.Compact(c.Warnings)
	return c, nil
}

// overlay returns, for each side, its own objects and those of the cluster that neither side has.
func overlay[K comparable, V any](cluster, before, after map[K]V) [2]map[K]V {
	out := [2]map[K]V{maps.Clone(before), maps.Clone(after)}
	for key, value := range cluster {
		_, inOld := before[key]
		if _, inNew := after[key]; !inOld && !inNew {
			out[0][key], out[1][key] = value, value
		}
	}
	return out
}

func (c *Change) podLabels(side int, namespace string, labels map[string]string, account string) policy.Labels {
	inherited := map[string]string{}
	maps.Copy(inherited, c.Namespaces[side][namespace])
	inherited[nameLabel] = namespace
	return policy.EndpointLabels(c.Cluster, namespace, inherited, labels, account)
}

// addWorkloads adds the workloads of the manifests. One whose kind changes stays the same party.
func (c *Change) addWorkloads() {
	own, ambiguous := [2]map[workloadKey]*workload{{}, {}}, map[string]bool{}
	for side, s := range c.sides {
		seen := map[string]bool{}
		for key, w := range s.workloads {
			if name := key.namespace + "/" + key.name; !slices.ContainsFunc(w.owners, func(k workloadKey) bool { return s.workloads[k] != nil }) {
				own[side][key], ambiguous[name], seen[name] = w, ambiguous[name] || seen[name], true
			}
		}
	}
	parties := map[string]policydiff.Peer{}
	for side := range own {
		for key, w := range own[side] {
			name := key.namespace + "/" + key.name
			if ambiguous[name] {
				name += " (" + key.kind + ")"
			}
			p, known := parties[name]
			p.Name, p.Namespace, p.Kind, p.Single = name, key.namespace, policydiff.Workload, key.kind == "Pod" && (p.Single || !known)
			p.Forms[side] = &policydiff.Form{Node: &fsm.Node{}}
			if !w.hostNetwork {
				p.Forms[side] = &policydiff.Form{
					Labels:      c.podLabels(side, key.namespace, w.labels, w.account),
					Ports:       w.ports,
					Enforcement: c.Enforcement,
				}
			}
			parties[name] = p
		}
	}
	c.Peers = slices.AppendSeq(c.Peers, maps.Values(parties))
}

// inManifests reports whether an endpoint is a pod of a workload in the manifests, by its name and its labels.
func (c *Change) inManifests(e *fsm.Endpoint) bool {
	for name, end := e.Ref.Name, 0; end >= 0; name = name[:max(end, 0)] {
		for _, s := range c.sides {
			for _, kind := range []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"} {
				if w := s.workloads[workloadKey{e.Ref.Namespace, name, kind}]; w != nil && (name == e.Ref.Name || selector.HasAll(e.Labels, w.labels)) {
					return true
				}
			}
		}
		end = strings.LastIndex(name, "-")
	}
	return false
}

// addEndpoints adds the other endpoints of the cluster. Those that policies cannot tell apart are one party.
func (c *Change) addEndpoints() {
	groups, networks := map[string][]*fsm.Endpoint{}, c.networks()
	for e := range c.base.AllEndpoints() {
		if !c.inManifests(e) {
			key := fmt.Sprint(e.Identity, e.NamedPorts, c.base.Enforcement(e.Node), containing(networks, cmp.Or(e.IPv4, e.IPv6)))
			groups[key] = append(groups[key], e)
		}
	}
	for _, group := range groups {
		e := group[0]
		p := policydiff.Peer{Name: e.Ref.String(), Namespace: e.Ref.Namespace, Kind: policydiff.Workload, Single: len(group) == 1}
		if !p.Single {
			p.Name += fmt.Sprintf(" (+%d)", len(group)-1)
		}
		for side := range p.Forms {
			f := &policydiff.Form{
				Ports:       e.NamedPorts,
				Enforcement: c.base.Enforcement(e.Node),
				Remote:      e.Cluster() != "",
				Addr:        cmp.Or(e.IPv4, e.IPv6),
			}
			if id, ok := c.base.Identity(e.Identity); ok && f.Remote {
				f.Labels = id.Labels
			} else {
				f.Labels = c.podLabels(side, e.Ref.Namespace, e.Labels, e.ServiceAccount)
			}
			p.Forms[side] = f
		}
		c.Peers = append(c.Peers, p)
	}
}

// addNodes adds the nodes, if a policy can tell them apart. Otherwise the entities stand for them.
func (c *Change) addNodes(labels [2]map[string]map[string]string) {
	if !c.tellsNodesApart() {
		return
	}
	parties := map[string]policydiff.Peer{}
	for side := range labels {
		for name, own := range labels[side] {
			f := &policydiff.Form{Node: &fsm.Node{Labels: own}}
			if n, ok := c.base.Node(name); ok {
				n = cmp.Or(c.sides[side].relabelledNodes[name], n)
				f.Node.KubeAPIServer, f.Node.Enforcement, f.Addr = n.KubeAPIServer, n.Enforcement, mainAddress(n)
				if maps.Equal(own, n.AllLabels()) {
					f.Node.OrchestratorLabels = n.OrchestratorLabels
				}
			}
			p := parties[name]
			p.Name, p.Kind, p.Single, p.Forms[side] = "node "+name, policydiff.Node, true, f
			parties[name] = p
		}
	}
	c.Peers = slices.AppendSeq(c.Peers, maps.Values(parties))
}

// warnOfUnknownNamespaces warns if policies select by labels of namespaces, and some workloads' namespaces are not known.
func (c *Change) warnOfUnknownNamespaces() {
	var unknown []string
	for _, s := range c.sides {
		for key := range s.workloads {
			if c.Namespaces[0][key.namespace] == nil && c.Namespaces[1][key.namespace] == nil {
				unknown = append(unknown, key.namespace)
			}
		}
	}
	byLabel := func(s *policy.Selector) bool {
		return s != nil &&
			strings.Contains(strings.ReplaceAll(s.String(), policy.KeyNamespaceLabelPrefix+nameLabel, ""), policy.KeyNamespaceLabelPrefix)
	}
	if unknown != nil && slices.ContainsFunc(slices.Concat(c.Policies[:]...), func(p *policy.Policy) bool {
		return slices.ContainsFunc(p.Specs, func(s policy.Spec) bool {
			return byLabel(&s.Subject) || slices.ContainsFunc(s.Rules, func(r policy.Rule) bool {
				return slices.ContainsFunc(r.Peers, func(peer policy.Peer) bool { return byLabel(peer.Selector) })
			})
		})
	}) {
		slices.Sort(unknown)
		c.Warnings = append(c.Warnings, "policies select by labels of namespaces, but those of "+phrase.List(slices.Compact(unknown), 5)+
			" are not known; add the Namespace objects, or add --cluster")
	}
}
