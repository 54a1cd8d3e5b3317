package migrate

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/cilium"
	"github.com/varve-net/varve/internal/policies"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
)

// packets finds the connections that the move opens or closes, because Cilium reads a policy in another way.
type packets struct {
	cluster cilium.Cluster
	objects *policies.Objects
	// policies are as varve enforces them.
	policies []*policy.Policy
	replaced []replacedPolicy
	places   map[policy.Ref]Line
	services map[fsm.ServiceRef]Line
	// hidesClients says that Cilium serves node ports itself, and hides the client's address from a backend on another node.
	hidesClients bool
	unread       []string // objects that are left out
	lines        []Line
}

// replacedPolicy is one whose name a later, other one has too.
type replacedPolicy struct {
	place  Line
	policy *policy.Policy
}

func newPackets(t *translation) *packets {
	name := cmp.Or(text(t.carried["cluster.name"]), policy.DefaultName)
	p := &packets{objects: policies.NewObjects(name), places: map[policy.Ref]Line{}, services: map[fsm.ServiceRef]Line{}}
	p.cluster = cilium.Cluster{CNIProfile: t.profile(), DualStack: isOn(t.cilium["ipv6.enabled"]), Written: map[policy.Ref][]byte{}}
	p.hidesClients = isOn(t.cilium["kubeProxyReplacement"]) && text(t.cilium["loadBalancer.mode"]) != "dsr"
	p.objects.Settings.CidrsAsInCilium = true
	p.objects.Settings.CidrsMatchNodes = strings.Contains(text(t.cilium["policyCIDRMatchMode"]), "nodes")
	if mode := fsm.Enforcement(text(t.cilium["policyEnforcementMode"])); mode == fsm.EnforceAlways || mode == fsm.EnforceNever {
		p.objects.Enforcement = mode
	}
	return p
}

// profile returns what the settings say about the way in which Cilium reads policies.
func (t *translation) profile() *recorded.CNIProfile {
	d := &recorded.CNIProfile{Name: recorded.Cilium, PeersAreLocal: isOn(t.cilium["clustermesh.policyDefaultLocalCluster"])}
	d.ReadCiliumVersion("cilium:" + text(t.cilium["image.tag"]))
	d.ReadCiliumTunnel(text(t.cilium["routingMode"]), text(t.cilium["tunnelProtocol"]), text(t.cilium["tunnelPort"]))
	d.Labels = strings.Fields(strings.ReplaceAll(text(t.cilium["labels"]), ",", " "))
	d.NoHostFirewall = t.found && !isOn(t.cilium["hostFirewall.enabled"])
	if t.found && !isOn(t.cilium["nodeSelectorLabels"]) && !t.isUndecided("nodeSelectorLabels") {
		d.Disabled = append(d.Disabled, recorded.NodeSelectors)
	}
	if text(t.cilium["l7Proxy"]) == "false" {
		d.Disabled = append(d.Disabled, recorded.L7Proxy)
	}
	if text(t.cilium["icmpRules"]) == "false" {
		d.Disabled = append(d.Disabled, recorded.ICMPRules)
	}
	return d
}

// addObject notes an object that may be a peer, or that shows Cilium's version.
func (p *packets) addObject(place Line, o input.Object) {
	isCore := o.APIVersion == "v1" && slices.Contains([]string{"Namespace", "Node", "Service"}, o.Kind)
	if !isCore && !o.IsWorkload() && o.Kind != "EndpointSlice" {
		if at(at(at(at(o.Node, "spec"), "template"), "spec"), "containers") != nil { // such as a Rollout of Argo
			p.unread = append(p.unread, nameOf(o))
		}
		return
	}
	for _, container := range contentAt(at(o.PodTemplate(), "spec"), "containers") {
		if o.Kind == "DaemonSet" {
			p.cluster.ReadCiliumVersion(textAt(container, "image"))
		}
	}
	if o.Kind == "Service" {
		p.services[fsm.ServiceRef{Namespace: cmp.Or(o.Namespace, policy.DefaultName), Name: o.Name}] = place
	}
	if p.objects.Add(place.Source, o) != nil {
		p.unread = append(p.unread, nameOf(o))
	}
}

// addPolicy notes a policy, with its manifest in JSON. Of two with one name, the later one counts.
func (p *packets) addPolicy(place Line, parsed *policy.Policy, manifest []byte) {
	if _, isKnown := p.places[parsed.Ref]; isKnown {
		i := slices.IndexFunc(p.policies, func(other *policy.Policy) bool { return other.Ref == parsed.Ref })
		if !bytes.Equal(manifest, p.cluster.Written[parsed.Ref]) {
			p.replaced = append(p.replaced, replacedPolicy{p.places[parsed.Ref], p.policies[i]})
		}
		p.policies = slices.Delete(p.policies, i, i+1)
	}
	p.policies = append(p.policies, parsed)
	p.places[parsed.Ref], p.cluster.Written[parsed.Ref] = place, manifest
}

// compare returns a line for each object that a difference concerns.
func (p *packets) compare() []Line {
	if len(p.policies) == 0 {
		return nil
	}
	err := p.compareAll()
	if err != nil {
		const subject = "the connections that the move changes"
		p.lines = append(p.lines, Line{Source: "manifests", Subject: subject, Verdict: Unknown, Note: err.Error()})
	}
	return p.lines
}

// compareAll adds one difference after the other. So if the packets differ with all of them, they do at some step.
func (p *packets) compareAll() (err error) {
	p.cluster.View, err = p.objects.View(p.policies)
	if p.cluster.View == (fsm.View{}) {
		return err
	}
	if err != nil {
		p.unread = append(p.unread, err.Error())
	}
	without := p.policies
	for _, d := range cilium.Differences() {
		with, changed := d.Read(&p.cluster, without)
		if changed == nil {
			continue
		}
		effects, err := p.objects.Compare(with, without)
		if err != nil {
			return err
		}
		for _, x := range changed {
			p.report(d, x, effects)
		}
		without = with
	}
	p.doubtReplaced()
	return cmp.Or(p.compareNodePorts(), p.compareNodes())
}

// doubtReplaced adds a line for each replaced policy that Cilium reads otherwise.
func (p *packets) doubtReplaced() {
	cluster := p.cluster
	cluster.Written = nil // it has the later ones
	for _, x := range p.replaced {
		for _, d := range cilium.Differences() {
			if _, changed := d.Read(&cluster, []*policy.Policy{x.policy}); changed != nil {
				p.doubt(x.place, d, "a later policy has the same name, so check each cluster by itself")
			}
		}
	}
}

// report adds the line for a policy that Cilium reads otherwise, unless that is known to change no connection.
func (p *packets) report(d cilium.Difference, x *policy.Policy, effects []policies.Effect) {
	var changes []string
	for _, e := range effects {
		if e.Concerns(x) {
			changes = append(changes, e.Text)
		}
	}
	place := p.places[x.Ref]
	needsCluster := d.NeedsCluster != "" && place.Source != Cluster
	switch {
	case needsCluster && changes != nil:
		p.doubt(place, d, d.NeedsCluster+", so give --live; by the files, "+describeChanges(changes))
	case needsCluster:
		p.doubt(place, d, d.NeedsCluster+", so give --live")
	case changes != nil:
		p.add(place, d, changes)
	case len(p.unread) > 0:
		p.doubt(place, d, "that may concern what could not be read: "+phrase.List(p.unread, namedChanges))
	case place.Source != Cluster && !p.selectsAny(x):
		p.doubt(place, d, "give the workloads or Nodes that the policy selects, or --live, to see whether that matters")
	}
}

// namedChanges is how many changes of connections a line names.
const namedChanges = 5

// add adds the line for a difference that changes connections.
func (p *packets) add(place Line, d cilium.Difference, changes []string) {
	effect := describeChanges(changes)
	if d.IsIn(p.cluster.CNIProfile) == recorded.Unknown {
		p.doubt(place, d, "its version is not known, so set image.tag in the values; with such a version, "+effect)
		return
	}
	p.lines = append(p.lines, place.with(Lacks, describe(d)+effect))
}

func describeChanges(changes []string) string {
	text := "the move changes these connections: " + strings.Join(changes[:min(len(changes), namedChanges)], "; ")
	if more := len(changes) - namedChanges; more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}
	return text
}

func (p *packets) doubt(place Line, d cilium.Difference, why string) {
	p.lines = append(p.lines, place.with(Unknown, describe(d)+why))
}

func describe(d cilium.Difference) string {
	return "Cilium " + d.Effect + ", and varve does not (" + d.Name + " in docs/reference/cilium.md); "
}

// selectsAny reports whether the objects have what a policy applies to.
func (p *packets) selectsAny(x *policy.Policy) bool {
	if cilium.SelectsNodes(x) {
		return p.objects.HasNodes()
	}
	for identity := range p.cluster.View.Identities() {
		selects := func(spec policy.Spec) bool { return spec.Selects(identity.Labels) }
		if x.CIDRGroup != nil || slices.ContainsFunc(x.Specs, selects) {
			return true
		}
	}
	return false
}

// withDifferences adds the lines about differences, and takes out those that say that the same objects carry over.
func withDifferences(lines, differences []Line) []Line {
	concerned := map[Line]bool{}
	for _, l := range differences {
		concerned[l.with("", "")] = true
	}
	lines = slices.DeleteFunc(lines, func(l Line) bool { return l.Verdict == Carries && concerned[l.with("", "")] })
	return append(lines, differences...)
}
