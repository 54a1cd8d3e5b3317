package policies

import (
	"cmp"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/setting"
)

const (
	isCIDRMatchMode = `type: [array, string], pattern: "^((nodes|pods|cilium)([, ]+|$))*$", items: {enum: [nodes, pods, cilium]}`
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Policy)
	l.Add(&c.EnablePolicy, "enable-policy", "", "which endpoints of this node are isolated: "+
		"default (those that a policy selects), always (all) or never (no policy is enforced) (default \"default\")").
		Helm("policyEnforcementMode").Comment("always: also isolate pods that no policy selects; never: enforce nothing").Preset("default").
		Schema("enum: [default, always, never]")
	l.Add(&c.PolicyAuditMode, "policy-audit-mode", false,
		"do not drop the packets of this node's endpoints that policy denies; only report them").
		Helm("policyAuditMode").Example(true).Always()
	l.Choice(&c.PolicyDenyResponse, "policy-deny-response", "none",
		"what a pod gets if policy denies its packet: none, or icmp (an error, so that it fails at once)", "none", "icmp").
		Helm("policyDenyResponse").Example("icmp")
	l.Add(&a.peers.cidrMatch, "policy-cidr-match-mode", "", "what a CIDR in a policy matches in the cluster, as a list: "+
		"nodes (in all rules), cilium (nodes in no rule), pods (in an ipBlock, on an agent with --kubernetes) "+
		"(default: nodes, in deny rules and ipBlocks)").
		Helm("policyCIDRMatchMode").
		Comment(`deny rules and ipBlocks match nodes; nodes: all CIDRs do; cilium: none does; pods: an ipBlock matches pods; or a list`).
		Example("nodes").
		Schema(isCIDRMatchMode).Recorder()
	l.Group("ingressEntity", "the pods of your controller for Ingress or Gateway API, which count as the entity ingress in Cilium's policies")
	l.Add(&a.peers.ingressNamespace, "ingress-entity-namespace", "",
		"the namespace of the endpoints that count as the entity ingress (default none does)").
		Helm("ingressEntity.namespace").Example("traefik").Recorder()
	l.Add(&a.peers.ingressSelector, "ingress-entity-pod-selector", "",
		"with --ingress-entity-namespace: only the endpoints with these labels, as for kubectl -l (default all)").
		Helm("ingressEntity.podSelector").Example("app.kubernetes.io/name=traefik").Needs("ingressEntity.namespace=...").Recorder()
	l.Value("hostFirewall.enabled", "true", "policies with a nodeSelector always apply").Schema(setting.IsTrue)
	l.Value("k8sClusterNetworkPolicy.enabled", "true", "ClusterNetworkPolicy always applies, once you have installed its CRD").
		Schema(setting.IsTrue)
	l.Value("nodeSelectorLabels", "true", "policies can always select nodes as peers by their labels").Schema(setting.IsTrue)
	l.Group("groups", "for toGroups and fromGroups")
	l.Value("groups.machines", "{}", "GROUP: {MACHINE: [ADDRESS, ...]}").
		Schema("additionalProperties: {type: object, additionalProperties: {type: array, items: {type: string}}}")
	l.Add(&a.groupsFile, "groups-file", "",
		"YAML file with groups of machines for toGroups and fromGroups: GROUP: {MACHINE: [ADDRESS, ...]}")
	l.Add(&a.groupsInterval, "groups-interval", 5*time.Minute, "how often to ask AWS which machines its groups have").
		Helm("groups.interval").Example("1m")
}

func (a *agent) fill(c *node.Config, flags *pflag.FlagSet) (err error) {
	c.BlocksMatchPods = a.peers.blocksMatchPods()
	c.PolicySettings, err = a.peers.settings(c.Kubernetes)
	return cmp.Or(setting.CheckRereadable(flags, "groups-file"), setting.CheckInterval("groups-interval", a.groupsInterval), err)
}

func checkSettings(c *node.Config, p *setting.Problems) {
	p.Refuse(!slices.Contains([]string{"", "default", "always", "never"}, c.EnablePolicy),
		"enable-policy: %q; give default, always or never", c.EnablePolicy)
	p.Refuse(!slices.Contains([]string{"", "none", "icmp"}, c.PolicyDenyResponse),
		"policy-deny-response: %q; give none or icmp", c.PolicyDenyResponse)
	_, invalid := fsm.NewPolicySettings(cmp.Or(c.Cluster, "default"), c.PolicySettings)
	p.Refuse(invalid != nil, "ingress-entity-pod-selector: %v", invalid)
}
