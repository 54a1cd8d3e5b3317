package intent

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// unseenPrefix begins the name of a policy that leaves a workload open until it has run.
const unseenPrefix = "unseen-"

// add puts the rules of a suggested policy into the policies that the folder has for its workload, or into new ones.
func (f *Folder) add(p suggest.Policy) error {
	plain, cilium := split(p)
	isNewDefault := p.IsForNamespace && f.record(p.Metadata.Namespace+"/* default deny")
	if plain.count()+cilium.count() == 0 && !isNewDefault {
		return nil
	}
	home, _ := f.policyFor(p, policy.KindNetworkPolicy, policy.KindCiliumNetworkPolicy)
	if home != nil {
		plain, cilium = f.onlyIsolated(p.Example, plain), f.onlyIsolated(p.Example, cilium)
	}
	if plain.count()+cilium.count() == 0 && home != nil {
		return nil
	}
	if home == nil {
		home = f.newFile(p.Metadata.Namespace, strings.TrimPrefix(p.Metadata.Name, suggest.NamePrefix))
		p.Metadata.Name = suggest.NamePrefix + strings.TrimSuffix(path.Base(home.Path), ".yaml")
		first := document{policy.KindNetworkPolicy, f.free(policy.KindNetworkPolicy, p.Metadata), p.Spec.Subject, bothDirections, plain}
		home.Added, plain = plain.count(), sections{}
		if err := home.addDocument(first.String()); err != nil {
			return err
		}
	}
	if err := f.addOfKind(home, p, policy.KindNetworkPolicy, plain); err != nil {
		return err
	}
	return f.addOfKind(home, p, policy.KindCiliumNetworkPolicy, cilium)
}

// onlyIsolated removes the rules of a direction that the folder leaves open for a workload. They would close it.
func (f *Folder) onlyIsolated(w suggest.Workload, rules sections) sections {
	specs := f.specsOf(w)
	for _, d := range bothDirections {
		if !slices.ContainsFunc(specs, func(s *policy.Spec) bool { return policy.Isolates(s, d) }) {
			rules[d] = nil
		}
	}
	return rules
}

// addOfKind adds rules to the workload's policy of a kind. If there is none, or it cannot be edited, home gets a new one.
func (f *Folder) addOfKind(home *file, p suggest.Policy, kind policy.Kind, rules sections) error {
	if rules.count() == 0 {
		return nil
	}
	x, ref := f.policyFor(p, kind)
	rest := document{kind: kind, metadata: f.free(kind, p.Metadata), subject: p.Spec.Subject}
	for _, d := range bothDirections {
		if rules[d] == nil {
			continue
		}
		mayEdit := x != nil && (kind != policy.KindNetworkPolicy || policy.Isolates(&x.find(ref).Specs[0], d))
		if mayEdit && x.addRules(ref, d, rules[d]) {
			x.Added += len(rules[d])
		} else {
			rest.isolates, rest.rules[d] = append(rest.isolates, d), rules[d]
		}
	}
	if rest.rules.count() == 0 {
		return nil
	}
	home.Added += rest.rules.count()
	return home.addDocument(rest.String())
}

// policyFor returns the first policy of some kinds that selects the subject of a suggested one, and nothing else.
func (f *Folder) policyFor(p suggest.Policy, kinds ...policy.Kind) (*file, policy.Ref) {
	c := f.plan.cluster
	own, unlabelled := c.labelsOf(p.Example), c.labelsOf(suggest.Workload{Namespace: p.Metadata.Namespace})
	for _, x := range f.byNamespace[p.Metadata.Namespace] {
		for _, w := range x.policies {
			isOfKind := w.Ref.Namespace == p.Metadata.Namespace && slices.Contains(kinds, w.Ref.Kind) && len(w.Specs) == 1
			if !isOfKind || strings.HasPrefix(w.Ref.Name, unseenPrefix) || !w.Specs[0].Selects(own) {
				continue
			}
			differs := func(other suggest.Workload) bool {
				return w.Specs[0].Selects(c.labelsOf(other)) != p.Spec.Subject.Matches(other)
			}
			isForAll := w.Specs[0].Selects(unlabelled) && len(p.Example.Labels) > 0
			if !isForAll && !slices.ContainsFunc(c.byNamespace[p.Metadata.Namespace], differs) {
				return x, w.Ref
			}
		}
	}
	return nil, policy.Ref{}
}

// newFile adds an empty file whose name is free.
func (f *Folder) newFile(namespace, name string) *file {
	x := &file{Change: Change{Created: true}, cluster: f.plan.in.View.Cluster()}
	x.Path = path.Join(namespace, name+".yaml")
	for n := 2; f.paths[x.Path]; n++ {
		x.Path = path.Join(namespace, fmt.Sprint(name, "-", n, ".yaml"))
	}
	f.files, f.paths[x.Path] = append(f.files, x), true
	f.byNamespace[namespace] = append(f.byNamespace[namespace], x)
	return x
}

// free returns a name that no policy of a kind has in the folder.
func (f *Folder) free(kind policy.Kind, wanted suggest.Metadata) suggest.Metadata {
	ref := policy.Ref{Kind: kind, Namespace: wanted.Namespace, Name: wanted.Name}
	for n := 2; slices.ContainsFunc(f.byNamespace[ref.Namespace], func(x *file) bool { return x.find(ref) != nil }); n++ {
		ref.Name = fmt.Sprint(wanted.Name, "-", n)
	}
	return suggest.Metadata{Name: ref.Name, Namespace: ref.Namespace}
}

// addUnseen leaves the workloads that have not run as open as they are in their namespace. It warns of such a file whose
// workload has run.
func (f *Folder) addUnseen() error {
	waiting := map[string]bool{}
	for _, u := range f.plan.Unseen {
		waiting[path.Join(u.Namespace, unseenPrefix+u.Name+".yaml")] = true
		if !f.plan.namespaces[u.Namespace] || f.plan.in.Partial || !f.plan.isAllOpen(u) {
			continue
		}
		if f.record(fmt.Sprintf("%s/%s has not run", u.Namespace, u.Name)) {
			x := f.newFile(u.Namespace, unseenPrefix+u.Name)
			if err := x.addDocument(f.plan.policiesOfUnseen(u)); err != nil {
				return fmt.Errorf("%s: %w", u, err)
			}
			x.Added = len(x.policies[0].Specs[0].Rules) + len(x.policies[1].Specs[0].Rules)
		}
	}
	for _, x := range f.files {
		isOurs := f.plan.namespaces[path.Dir(x.Path)] && strings.HasPrefix(path.Base(x.Path), unseenPrefix)
		if isOurs && !waiting[x.Path] {
			f.Warnings = append(f.Warnings, x.Path+": its workload has run, or is gone; delete this file and its policies")
		}
	}
	return nil
}

// isAllOpen reports whether the policies in force isolate neither a workload nor its neighbours.
func (p *Plan) isAllOpen(u Unseen) bool {
	return !slices.ContainsFunc(append([]suggest.Workload{podOf(u.Controller)}, p.cluster.byNamespace[u.Namespace]...),
		func(w suggest.Workload) bool {
			return p.cluster.isolates(w, policy.Ingress) || p.cluster.isolates(w, policy.Egress)
		})
}

func (p *Plan) policiesOfUnseen(u Unseen) string {
	pod := podOf(u.Controller)
	selector := suggest.NewIndex(nil, append([]suggest.Workload{pod}, p.cluster.byNamespace[u.Namespace]...)).Selector(pod)
	comment := "# " + u.String() + ", so its connections are not known\n"
	own := document{kind: policy.KindNetworkPolicy, subject: selector, isolates: bothDirections}
	own.metadata = suggest.Metadata{Name: unseenPrefix + u.Name, Namespace: u.Namespace}
	own.rules[policy.Egress] = []string{comment + "- {}\n"}
	if !u.IsCronJob() {
		own.rules[policy.Ingress] = own.rules[policy.Egress]
	}
	servers := document{kind: own.kind, metadata: own.metadata, isolates: []policy.Direction{policy.Ingress}}
	servers.metadata.Name += "-servers"
	servers.rules[policy.Ingress] = []string{comment + encode([]suggest.PlainRule{{From: []suggest.PlainPeer{{Pod: &selector}}}})}
	return own.String() + "---\n" + servers.String()
}
