package policy

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log/eventpb"
)

// Options of Parse.
type Options struct {
	// Cluster is the name of the local cluster; "" means "default". Selectors of peers that
	// name no cluster select only in this one.
	Cluster string
}

// Parse reads policies from YAML or JSON. The input may have several documents. Each is a
// CiliumNetworkPolicy, CiliumClusterwideNetworkPolicy or CiliumCIDRGroup (cilium.io/v2), a
// NetworkPolicy (networking.k8s.io/v1), a ClusterNetworkPolicy or one of its predecessors
// (policy.networking.k8s.io), or a list of them. Objects that have nothing to do with
// policy, such as Deployments, are passed over and counted in a warning. source is the name of
// the input in errors, such as a file's name.
//
// Either it returns every policy, in order; each Policy.Set has all defaults written out. Or
// it returns no policy and all problems: FieldErrors joined into one error, each an
// ErrInvalid or ErrUnsupported. It refuses whatever it does not know, except a misplaced
// description. It returns warnings in both cases.
func Parse(source string, data []byte, opt Options) ([]*Policy, []Warning, error) {
	w := &walker{source: source, cluster: cmp.Or(opt.Cluster, DefaultName)}
	policies := w.documents(data)
	if len(w.errs) > 0 {
		return nil, w.warnings, errors.Join(w.errs...)
	}
	return policies, w.warnings, nil
}

func (w *walker) documents(data []byte) []*Policy {
	var policies []*Policy
	lines := make(map[Ref]int)
	emit := func(p *Policy, v *value, path string) {
		if line, ok := lines[p.Ref]; ok {
			w.invalid(v.line, path, fmt.Sprintf("%s is given twice, first on line %d", p.Ref, line), "remove one")
		}
		lines[p.Ref] = v.line
		policies = append(policies, p)
	}
	var passed input.PassedOver
	firstPassed := walker{source: w.source} // has the error for an input with only such objects
	for doc, err := range input.Documents(data) {
		w.document = doc.Number
		if err != nil {
			e := input.AsError(err)
			w.invalid(e.Line, e.Path, e.Problem, e.Remedy)
			return nil
		}
		for _, e := range doc.Warnings {
			w.warn(e.Line, e.Path, e.Problem, e.Remedy)
		}
		for _, o := range doc.Objects {
			switch {
			case len(w.errs) > maxErrors:
				return nil
			case !passed.Add(o, input.Policy):
				w.inputObject(o, emit)
			case firstPassed.errs == nil:
				firstPassed.document = doc.Number
				firstPassed.refuse(o)
			}
		}
	}
	w.document = 0
	if e := passed.Warning(); e != nil {
		w.warn(0, e.Path, e.Problem, e.Remedy)
	}
	if len(policies) == 0 && len(w.errs) == 0 {
		if w.errs = firstPassed.errs; w.errs == nil {
			w.invalid(0, "", "the input has no policy", "give at least one CiliumNetworkPolicy, CiliumClusterwideNetworkPolicy or NetworkPolicy")
		}
	}
	return policies
}

// inputObject reads an object that cannot be passed over.
func (w *walker) inputObject(o input.Object, emit func(*Policy, *value, string)) {
	if o.Class != input.Policy && o.Kind != "" && o.APIVersion != "" {
		w.refuse(o)
		return
	}
	var at *pathNode
	if o.Path != "" {
		at = &pathNode{key: o.Path}
	}
	t := treeBuilder{w: w, valuesLeft: maxTreeValues}
	if v, err := t.value(o.Node, at); err == nil {
		w.resource(v, o.Path, emit)
	}
}

// refuse reports an object of another kind.
func (w *walker) refuse(o input.Object) {
	e := o.Refusal("use CiliumNetworkPolicy, CiliumClusterwideNetworkPolicy, NetworkPolicy, ClusterNetworkPolicy, CiliumCIDRGroup or List")
	w.unsupported(e.Line, e.Path, e.Problem, e.Remedy)
}

// resource reads one object, and calls emit if it is a valid policy.
func (w *walker) resource(v *value, path string, emit func(*Policy, *value, string)) {
	if v.kind != kindMap {
		w.invalid(v.line, path, "must be a mapping, is "+v.kind.String(), "start with apiVersion, kind, metadata and spec")
		return
	}
	o := object{path, v}
	apiVersion, kind := w.requiredString(o, "apiVersion"), w.requiredString(o, "kind")
	for _, k := range kinds {
		if k.name != kind {
			continue
		}
		if apiVersion != "" && apiVersion != k.apiVersion && (k.oldAPIVersion == "" || apiVersion != k.oldAPIVersion) {
			_, p := o.get("apiVersion")
			w.unsupported(v.line, p, fmt.Sprintf("%s of %q is not supported", kind, apiVersion), "write "+k.apiVersion)
			if slices.ContainsFunc(kinds, func(other kindInfo) bool { return other.apiVersion == apiVersion }) {
				return // perhaps the kind is wrong, not the version
			}
		}
		if p := w.policy(v, path, k.kind); p != nil {
			emit(p, v, path)
		}
		return
	}
	w.object(v, path, policySchema) // probably apiVersion or kind is misspelt; this reports unknown fields
}

func (w *walker) requiredString(o object, name string) string {
	v, path := o.get(name)
	if v == nil {
		w.invalid(o.v.line, path, "missing", "add it")
		return ""
	}
	s, ok := w.str(v, path)
	if ok && s == "" {
		w.invalid(v.line, path, "empty", "")
	}
	return s
}

var (
	policySchema = schema{
		fields: []string{"apiVersion", "kind", "metadata", "spec", "specs", "status"},
		hints:  map[string]string{"description": "move it to spec.description"},
	}
	oneSpecSchema  = schema{fields: []string{"apiVersion", "kind", "metadata", "spec", "status"}}
	metadataSchema = schema{
		fields: []string{
			"name", "namespace", "labels", "annotations", "uid", "resourceVersion", "generation",
			"creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds",
			"ownerReferences", "finalizers", "managedFields", "selfLink", "generateName",
		},
		hints: map[string]string{"description": "move it to spec.description"},
	}
)

// ref reads metadata. It returns false if it has reported a problem.
func (w *walker) ref(o object, kind Kind) (Ref, bool) {
	r := Ref{Kind: kind}
	before := len(w.errs)
	v, path := o.get("metadata")
	if v == nil {
		w.invalid(o.v.line, path, "missing", "give metadata.name")
		return r, false
	}
	m, ok := w.object(v, path, metadataSchema)
	if !ok {
		return r, false
	}
	if r.Name = w.requiredString(m, "name"); r.Name != "" {
		if problem := checkSubdomain(r.Name); problem != "" {
			v, p := m.get("name")
			w.invalid(v.line, p, fmt.Sprintf("%q %s", r.Name, problem), "")
		}
	}
	if KindNamespaced(kind) {
		r.Namespace = DefaultName
	}
	if v, p := m.get("namespace"); v != nil {
		ns, ok := w.str(v, p)
		switch {
		case !ok || ns == "":
		case !KindNamespaced(kind): // kustomize writes one, and the API server ignores it
			w.warn(v.line, p, "ignored: a "+KindName(kind)+" is for the whole cluster", "remove it, or write a CiliumNetworkPolicy")
			w.prune(m.v, "namespace")
		default:
			r.Namespace = ns
			if problem := checkDNSLabel(ns); problem != "" {
				w.invalid(v.line, p, fmt.Sprintf("%q %s", ns, problem), "")
			}
		}
	}
	w.namespace = r.Namespace
	for _, name := range []string{"labels", "annotations"} {
		if v, p := m.get(name); v != nil {
			w.stringMap(v, p)
		}
	}
	return r, len(w.errs) == before
}

// Annotations of policies that varve knows. Others with this prefix are refused.
const (
	annotationPrefix = "policy.varve.net/"
	// AnnotationAuditMode can be Enabled. Then packets pass that only this policy would
	// drop, and are reported.
	AnnotationAuditMode = annotationPrefix + "audit-mode"
)

// auditMode reads AnnotationAuditMode.
func (w *walker) auditMode(o object) (on bool) {
	metadata, path := o.get("metadata")
	if metadata == nil || metadata.kind != kindMap {
		return false
	}
	annotations, path := (object{path, metadata}).get("annotations")
	if annotations == nil || annotations.kind != kindMap {
		return false
	}
	for _, f := range annotations.fields {
		p := fieldPath(path, f.key)
		switch {
		case !strings.HasPrefix(f.key, annotationPrefix):
		case f.key != AnnotationAuditMode:
			w.unsupported(f.line, p, "unknown annotation", "did you mean "+AnnotationAuditMode+"?")
		case strings.EqualFold(f.val.text, "enabled"):
			on = true
		case !strings.EqualFold(f.val.text, "disabled"):
			w.invalid(f.val.line, p, fmt.Sprintf("%q is not allowed", f.val.text), "write Enabled or Disabled")
		}
	}
	return on
}

// policy reads one policy; nil if it has a problem.
func (w *walker) policy(v *value, path string, kind Kind) *Policy {
	before := len(w.errs)
	s := policySchema
	if kind == KindNetworkPolicy || kind == KindCiliumCIDRGroup || KindTiered(kind) {
		s = oneSpecSchema
	}
	o, _ := w.object(v, path, s)
	ref, _ := w.ref(o, kind)
	w.pruned = false // the manifest below already lacks what was pruned so far
	set := &eventpb.PolicySet{Ref: ref.PB()}
	// This comes first, because with aliases a short text can take hours to compile.
	var ok bool
	if set.Manifest, ok = manifest(v, maxManifest); !ok {
		w.invalid(v.line, path, fmt.Sprintf("over %d bytes as JSON", maxManifest), "split the policy")
		return nil
	}
	switch kind {
	case KindNetworkPolicy:
		set.Specs = w.networkPolicy(o, ref)
	case KindClusterNetworkPolicy, KindAdminNetworkPolicy, KindBaselineAdminNetworkPolicy:
		set.Specs = w.tierSpec(o, ref)
	case KindCiliumCIDRGroup:
		set.CidrGroup = w.cidrGroup(o)
	default:
		set.Specs = w.ciliumSpecs(o, ref)
	}
	if w.auditMode(o) {
		for _, s := range set.Specs {
			s.Audit = true
		}
	}
	if len(w.errs) > before {
		return nil
	}
	if w.pruned {
		set.Manifest, _ = manifest(v, maxManifest)
	}
	p, err := CompileStored(set)
	if err != nil {
		w.invalid(v.line, path, err.Error(), "")
	}
	return p
}
