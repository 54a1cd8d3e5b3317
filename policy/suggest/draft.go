package suggest

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
)

// NamePrefix begins the name of each policy.
const NamePrefix = "seen-"

// Policies returns a policy for each workload of this cluster that is an end of a flow. It selects by the labels that
// stay, so all versions of a workload share one. known has all workloads: a selector must not match other workloads,
// even if they only have additional labels.
func Policies(flows []Flow, known []Workload) []Policy {
	return NewDraft(flows, known).Policies(func(*Need) bool { return true })
}

// Draft has what each workload needs.
type Draft struct {
	groups
	subjects map[string]*subject
}

// subject is a workload, or a whole namespace, with its peers. The key of peers says whether they are clients.
type subject struct {
	*group
	example Workload
	peers   map[bool]map[string]*peer
}

type peer struct {
	Party
	group *group // if the party is a workload
	ports map[port]*Need
}

type port struct {
	protocol string
	number   uint32
}

// Need is a port that a workload uses with one peer, in one direction.
type Need struct {
	// Subject and Peer have one version of their workloads. Subject.Only limits the port.
	Subject, Peer Party
	Ingress       bool
	Protocol      string
	Port          uint32
	Evidence      Evidence
	// Text names it in words that a rollout does not change, such as "shop/app=db from shop/app=web 5432/TCP".
	Text string
}

// Namespace returns that of the subject.
func (n *Need) Namespace() string {
	if n.Subject.Workload == nil {
		return n.Subject.AllOf
	}
	return n.Subject.Workload.Namespace
}

// NewDraft takes the same arguments as [Policies].
func NewDraft(flows []Flow, known []Workload) *Draft {
	d := &Draft{groups: groupsOf(flows, known), subjects: map[string]*subject{}}
	if more := d.withNextStages(flows); len(more) > len(flows) {
		flows, d.groups = more, groupsOf(more, known)
	}
	for _, f := range flows {
		d.add(f.From, f.To, f, false)
		d.add(f.To, f.From, f, true)
	}
	return d
}

// groupsOf groups the running workloads and those of some flows.
func groupsOf(flows []Flow, running []Workload) groups {
	all := slices.Clone(running)
	for _, f := range flows {
		for _, w := range []*Workload{f.From.Workload, f.To.Workload} {
			if w != nil {
				all = append(all, *w)
			}
		}
	}
	return newGroups(all, len(running))
}

// subjectOf returns nil for a party that gets no policy. A workload of another cluster has its policies there.
func (d *Draft) subjectOf(p Party) *subject {
	var g *group
	var example Workload
	switch {
	case p.AllOf != "":
		example = Workload{Namespace: p.AllOf}
		g = &group{Workload: example, isNamespace: true}
	case p.Workload == nil || p.Workload.IsRemote():
		return nil
	default:
		g, example = d.byVersion[p.Workload.key()], *p.Workload
	}
	key := fmt.Sprint(g.key(), g.isNamespace)
	if d.subjects[key] == nil {
		d.subjects[key] = &subject{g, example, map[bool]map[string]*peer{true: {}, false: {}}}
	}
	return d.subjects[key]
}

// Isolate adds a policy for all pods of a namespace.
func (d *Draft) Isolate(namespace string) { d.subjectOf(Party{AllOf: namespace}) }

// add notes a flow for one of its ends.
func (d *Draft) add(own, other Party, f Flow, in bool) {
	x := d.subjectOf(own)
	if x == nil || own.Covered {
		return
	}
	key, p := other.String(), &peer{Party: other, ports: map[port]*Need{}}
	if other.Workload != nil {
		p.group = d.byVersion[other.Workload.key()]
		key = p.group.String()
	}
	p = cmp.Or(x.peers[in][key], p)
	x.peers[in][key] = p
	at := port{f.Protocol, f.Port}
	if have := p.ports[at]; have != nil {
		have.Subject.Only = union(have.Subject.Only, own.Only)
		have.Evidence.Add(f.Evidence)
		return
	}
	direction := "to"
	if in {
		direction = "from"
	}
	text := fmt.Sprintf("%s %s %s %d/%s", x.group, direction, key, f.Port, f.Protocol)
	p.ports[at] = &Need{Subject: own, Peer: other, Ingress: in, Protocol: f.Protocol, Port: f.Port, Evidence: f.Evidence, Text: text}
}

// Needs yields them in any order.
func (d *Draft) Needs() iter.Seq[*Need] {
	return func(yield func(*Need) bool) {
		for _, x := range d.subjects {
			for _, p := range slices.Concat(slices.Collect(maps.Values(x.peers[true])), slices.Collect(maps.Values(x.peers[false]))) {
				for _, n := range p.ports {
					if !yield(n) {
						return
					}
				}
			}
		}
	}
}

// Policies returns a policy for each subject, with the rules for some of its needs.
func (d *Draft) Policies(wanted func(*Need) bool) (all []Policy) {
	taken := map[Metadata]bool{}
	for _, key := range slices.Sorted(maps.Keys(d.subjects)) {
		x := d.subjects[key]
		name := NamePrefix + x.name()
		at := Metadata{name, x.Namespace}
		for n := 2; taken[at]; n++ {
			at.Name = fmt.Sprint(name, "-", n)
		}
		taken[at] = true
		spec := Spec{d.selector(x.group, false), d.rules(x.peers[true], true, wanted), d.rules(x.peers[false], false, wanted)}
		all = append(all, Policy{"cilium.io/v2", "CiliumNetworkPolicy", at, spec, x.example, x.isNamespace})
	}
	return all
}

func (g *group) name() string {
	if g.isNamespace {
		return "default-deny"
	}
	if len(g.Labels) == 0 && slices.Contains(jobLabels, g.needs) {
		return "jobs"
	}
	name := cmp.Or(g.Labels["app.kubernetes.io/name"], g.Labels["app"], g.Labels["k8s-app"], g.Labels["serving.knative.dev/service"], "all")
	return strings.Trim(strings.Map(nameRune, strings.ToLower(name)), "-.")
}

func nameRune(r rune) rune {
	isLetter, isDigit := r >= 'a' && r <= 'z', r >= '0' && r <= '9'
	if isLetter || isDigit || r == '.' {
		return r
	}
	return '-'
}

// Warning says why a policy may select more than one workload, or not its next version; "" if there is no such doubt.
func (d *Draft) Warning(p Policy) string {
	if p.IsForNamespace {
		return ""
	}
	return d.warning(d.byVersion[p.Example.key()])
}

// Index knows which workloads are versions of the same one.
type Index struct{ groups }

// NewIndex takes the same arguments as [Policies]. Its methods take only the workloads that these have.
func NewIndex(flows []Flow, known []Workload) Index { return Index{groupsOf(flows, known)} }

// Name returns words that all versions of a workload share.
func (x Index) Name(w Workload) string { return x.byVersion[w.key()].String() }

// Selector returns what selects all versions of a workload in its namespace.
func (x Index) Selector(w Workload) Selector { return x.selector(x.byVersion[w.key()], false) }
