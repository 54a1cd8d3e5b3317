package intent

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/policy/suggest"
)

// Ledger is the name of the file in which a namespace's folder lists what was suggested. So a rule that the user has
// deleted does not come back.
const Ledger = ".suggested"

const ledgerHead = "# varve policy suggest offers each of these once. Delete a line to get its rule again.\n"

// File is a file of a folder. Its path has slashes.
type File struct{ Path, Text string }

// Change is a file with its new text.
type Change struct {
	File
	Created bool
	// Added counts its new rules, and Unused those that are offered for removal.
	Added, Unused int
}

// Folder has policies, and gets what a [Plan] needs.
type Folder struct {
	// Warnings are about the files.
	Warnings []string

	plan        *Plan
	files       []*file
	byNamespace map[string][]*file         // the files with a policy of each namespace; "" has those with a cluster-wide one
	paths       map[string]bool            // of files
	suggested   map[string]map[string]bool // the lines of each namespace's ledger
	ledgers     map[string]string          // their texts as they were, by their paths
}

// Open reads a folder. The error names a file with a mistake.
func (p *Plan) Open(files []File) (*Folder, error) {
	f := &Folder{plan: p, suggested: map[string]map[string]bool{}, ledgers: map[string]string{}}
	f.byNamespace, f.paths = map[string][]*file{}, map[string]bool{}
	paths := map[policy.Ref]string{}
	for _, x := range files {
		if path.Base(x.Path) == Ledger {
			f.ledgers[x.Path] = x.Text
			for line := range strings.Lines(x.Text) {
				f.record(strings.TrimSpace(line))
			}
			continue
		}
		manifest := &file{Change: Change{File: x}, cluster: p.in.View.Cluster(), original: x.Text}
		if err := manifest.setText(x.Text); err != nil {
			return nil, err
		}
		for _, w := range manifest.policies {
			if other, isTwice := paths[w.Ref]; isTwice {
				return nil, fmt.Errorf("%s: %s has the policy %s too; keep only one of them in the folder", x.Path, other, w.Ref)
			}
			paths[w.Ref] = x.Path
			if others := f.byNamespace[w.Ref.Namespace]; len(others) == 0 || others[len(others)-1] != manifest {
				f.byNamespace[w.Ref.Namespace] = append(others, manifest)
			}
		}
		f.files, f.paths[x.Path] = append(f.files, manifest), true
	}
	return f, nil
}

// record adds a line to the ledger of the namespace with which it begins. It is false if that has the line already.
func (f *Folder) record(line string) bool {
	namespace, _, isEntry := strings.Cut(line, "/")
	if !isEntry || policy.CheckNamespace(namespace) != nil || f.suggested[namespace][line] {
		return false
	}
	if f.suggested[namespace] == nil {
		f.suggested[namespace] = map[string]bool{}
	}
	f.suggested[namespace][line] = true
	return true
}

// specsOf returns the specs in the folder that select a workload, but not those that only wait for a first run.
func (f *Folder) specsOf(w suggest.Workload) (all []*policy.Spec) {
	labels := f.plan.cluster.labelsOf(w)
	for _, x := range slices.Concat(f.byNamespace[""], f.byNamespace[w.Namespace]) {
		for _, p := range x.policies {
			isNear := p.Ref.Namespace == w.Namespace || p.Ref.Namespace == ""
			if isNear && !strings.HasPrefix(p.Ref.Name, unseenPrefix) {
				all = append(all, selecting(p.Policy, labels)...)
			}
		}
	}
	return all
}

// allows reports whether some specs have a rule for a need.
func (f *Folder) allows(specs []*policy.Spec, subject suggest.Workload, n *suggest.Need) bool {
	ports := f.plan.cluster.allowing(specs, directionOf(n), end{subject: subject, peer: n.Peer}, Port{n.Protocol, n.Port})
	if only := n.Subject.Only; only != nil && only.DNS != nil { // names are learned only through a DNS rule
		return slices.ContainsFunc(ports, func(p policy.Port) bool { return p.DNS != nil })
	}
	return ports != nil
}

func directionOf(n *suggest.Need) policy.Direction {
	if n.Ingress {
		return policy.Ingress
	}
	return policy.Egress
}

// missing returns the needs that the folder does not allow, and that were never suggested.
func (f *Folder) missing() map[*suggest.Need]bool {
	all, specs := map[*suggest.Need]bool{}, map[string][]*policy.Spec{}
	var declined []string
	for n := range f.plan.Needs() {
		if !f.plan.namespaces[n.Namespace()] {
			continue
		}
		subject := *cmp.Or(n.Subject.Workload, &suggest.Workload{Namespace: n.Namespace()})
		key := subject.String()
		if _, known := specs[key]; !known {
			specs[key] = f.specsOf(subject)
		}
		isNew := f.record(n.Text)
		switch {
		case f.allows(specs[key], subject, n):
		case isNew:
			all[n] = true
		case slices.ContainsFunc(specs[key], func(s *policy.Spec) bool { return policy.Isolates(s, directionOf(n)) }):
			declined = append(declined, n.Text)
		}
	}
	if slices.Sort(declined); declined != nil {
		const text = "the folder denies %s, whose rules were suggested before; to get one again, delete its line in %s"
		f.Warnings = append(f.Warnings, fmt.Sprintf(text, phrase.List(declined, named), Ledger))
	}
	return all
}

// ClosedEntrances says which public ports of a namespace the folder would close, before any client shows that.
func (f *Folder) ClosedEntrances(namespace string) (all []string) {
	for n := range f.plan.Needs() {
		isEntrance := n.Ingress && n.Peer.CIDR != "" && n.Evidence.Reason != ""
		if !isEntrance || n.Namespace() != namespace {
			continue
		}
		w := *n.Subject.Workload
		specs := slices.Concat(f.specsOf(w), f.plan.cluster.inForce(w))
		isIsolated := slices.ContainsFunc(specs, func(s *policy.Spec) bool { return policy.Isolates(s, policy.Ingress) })
		if isIsolated && !f.allows(specs, w, n) {
			all = append(all, fmt.Sprintf("%s, but no rule admits %s at %d/%s", n.Evidence.Reason, n.Peer, n.Port, n.Protocol))
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// Complete adds the rules that the folder lacks.
func (f *Folder) Complete() error {
	missing := f.missing()
	for _, p := range f.plan.draft.Policies(func(n *suggest.Need) bool { return missing[n] }) {
		if !f.plan.namespaces[p.Metadata.Namespace] {
			continue
		}
		if err := f.add(p); err != nil {
			return fmt.Errorf("policy %s/%s: %w", p.Metadata.Namespace, p.Metadata.Name, err)
		}
	}
	return f.addUnseen()
}

// Changes returns the files that differ from those that were read, sorted by path.
func (f *Folder) Changes() (all []Change) {
	for _, x := range f.files {
		if x.Text != x.original || x.Unused > 0 {
			all = append(all, x.Change)
		}
	}
	for _, namespace := range f.plan.Namespaces() {
		ledger := File{path.Join(namespace, Ledger), ledgerHead + strings.Join(slices.Sorted(maps.Keys(f.suggested[namespace])), "\n") + "\n"}
		if was, exists := f.ledgers[ledger.Path]; was != ledger.Text {
			all = append(all, Change{File: ledger, Created: !exists})
		}
	}
	slices.SortFunc(all, func(a, b Change) int { return cmp.Compare(a.Path, b.Path) })
	return all
}

// Manifest returns all policies of a Plan as one text.
func (p *Plan) Manifest() (string, error) {
	f, err := p.Open(nil)
	if err != nil {
		return "", err
	}
	err = f.Complete()
	var texts []string
	for _, c := range f.Changes() {
		if path.Base(c.Path) != Ledger {
			texts = append(texts, c.Text)
		}
	}
	return strings.Join(texts, "---\n"), err
}
