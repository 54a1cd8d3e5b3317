package gitops

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// needsReading reports whether a plain file may have more than objects that are deployed as they are.
func (f *file) needsReading() bool {
	return f.mentions("${", "fluxcd.io", argoGroup, "helm.cattle.io", "ENC[")
}

// itemsOf returns the objects of a build, but not those of plain files that need no reading.
func (r *root) itemsOf(b *build) []item {
	items := slices.Clone(b.items)
	for _, path := range b.plain {
		if r.read(path).needsReading() {
			more, _ := r.items(path) // plainParts reports the gaps
			items = append(items, more...)
		}
	}
	return items
}

// items returns the objects of a file, and gaps for what it cannot read.
func (r *reader) items(path string) (items []item, gaps []Part) {
	if out := r.renderings[path]; out != nil {
		return slices.Clone(out.items), nil
	}
	f := r.read(path)
	objects, problem := f.parse()
	if problem != nil {
		return nil, []Part{r.broken(path, problem, string(f.text))}
	}
	for _, o := range objects {
		if isEncrypted(o) {
			gaps = append(gaps, r.encrypted(path, o))
			continue
		}
		if At(o.Node, "sops", "mac") != nil && o.Class != input.Other { // it shares its file with a Secret
			o.Node = With(o.Node, nil, "sops")
		}
		items = append(items, item{path, o})
	}
	return items, gaps
}

// isEncrypted reports whether SOPS hides what may be a policy or a service. It mostly hides only the data of Secrets.
func isEncrypted(o input.Object) bool {
	if At(o.Node, "sops", "mac") == nil {
		return false
	}
	whole := o.Kind == "" && isCiphertext(Text(o.Node, "data"))
	if whole || isCiphertext(o.Kind) {
		return true
	}
	matters := o.Kind != "" && (o.Class != input.Other || IsDeployer(o))
	return matters && strings.Contains(without(o.Node, "sops"), "ENC[")
}

func isCiphertext(text string) bool { return strings.HasPrefix(text, "ENC[") }

func (r *reader) encrypted(path string, o input.Object) Part {
	p := r.gap(Encrypted, path, o.Line, "is encrypted", "decrypt it first, or encrypt only the data of Secrets", without(o.Node, "sops"))
	if !isCiphertext(o.Namespace) {
		p.Target.Namespace = o.Namespace
	}
	return p
}

func nodesOf(items []item) []*yaml.Node {
	nodes := make([]*yaml.Node, len(items))
	for i, it := range items {
		nodes[i] = it.Node
	}
	return nodes
}
