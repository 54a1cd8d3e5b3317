package gitops

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/advice"
	"github.com/varve-net/varve/internal/kit/assertion"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// WrittenObject is an object as a file has it.
type WrittenObject struct {
	*eventpb.Object
	Source string
	Line   int
	// Policy is set if the object is one.
	Policy *policy.Policy
	// Protected says that no prune may delete the object. So it is in no set.
	Protected bool
}

// errorf returns an error at the object's place.
func (w *WrittenObject) errorf(format string, args ...any) error {
	return &input.Error{Source: w.Source, Line: w.Line, Problem: fmt.Sprintf(format, args...)}
}

// ApplyFolder has the objects of some files.
type ApplyFolder struct {
	Objects  map[string]*WrittenObject // by stream
	Warnings []*varvev1.PolicyWarning
}

// ApplyDefaults are for what a manifest does not say.
type ApplyDefaults struct{ Cluster, Namespace string }

// parallelBytes is the size above which files are parsed one at a time. A dense document takes hundreds of times its size.
const parallelBytes = 256 << 10

// ReadApplyInput parses files. The errors are joined, and each names its file and line.
func ReadApplyInput(files []*varvev1.ManifestFile, defaults ApplyDefaults) (*ApplyFolder, error) {
	readers := make([]applyReader, len(files))
	var workers errgroup.Group
	workers.SetLimit(runtime.GOMAXPROCS(0))
	for i, file := range files {
		readers[i] = applyReader{ApplyDefaults: defaults, source: file.GetName()}
		if len(file.GetText()) > parallelBytes {
			readers[i].file([]byte(file.GetText()))
			continue
		}
		workers.Go(func() error {
			readers[i].file([]byte(file.GetText()))
			return nil
		})
	}
	errs := []error{workers.Wait()}
	f := &ApplyFolder{Objects: map[string]*WrittenObject{}}
	var passed input.PassedOver
	for _, r := range readers {
		errs = append(errs, r.errs...)
		f.Warnings = append(f.Warnings, r.warnings...)
		passed.Merge(r.passed)
		for _, w := range r.objects {
			errs = append(errs, f.add(w))
		}
	}
	if err := firstErrors(errs); err != nil {
		return nil, err
	}
	if w := passed.Warning(); w != nil {
		f.Warnings = append(f.Warnings, warningOf(w))
	}
	return f, nil
}

// OfReplay returns the apply that a replay asks about. It may have no files.
func OfReplay(req *varvev1.AuditReplayRequest) *varvev1.ApplyObjectsRequest {
	if req.Apply != nil {
		return req.Apply
	}
	apply := new(varvev1.ApplyObjectsRequest)
	for _, m := range append([]*varvev1.ReplayManifest{{Source: req.Source, Text: req.Manifest}}, req.Manifests...) {
		if m.Text != "" {
			apply.Files = append(apply.Files, &varvev1.ManifestFile{Name: m.Source, Text: m.Text})
		}
	}
	return apply
}

// firstErrors joins as many errors as a person will read. The list may have nil.
func firstErrors(errs []error) error {
	errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil })
	if more := len(errs) - input.MaxProblems; more > 0 {
		errs = append(errs[:input.MaxProblems], fmt.Errorf("and %d more problems", more))
	}
	return errors.Join(errs...)
}

// add takes a second copy of an object only if the two do not contradict each other.
func (f *ApplyFolder) add(w *WrittenObject) error {
	first, twice := f.Objects[w.Stream]
	if twice && w.Protected {
		first.Protected = true
	}
	switch {
	case !twice:
		f.Objects[w.Stream] = w
	case w.GetNamespace() != nil:
		return joinLabels(first, w)
	case !proto.Equal(first.Object, w.Object):
		return w.errorf("%s is also at %s:%d, with other content; remove one, or name the folder of one cluster",
			w.Stream, first.Source, first.Line)
	}
	return nil
}

// joinLabels adds the labels of a second manifest of a namespace. Several applications may bring one.
func joinLabels(first, second *WrittenObject) error {
	labels, more := first.GetNamespace().Labels, second.GetNamespace().Labels
	for _, key := range slices.Sorted(maps.Keys(more)) {
		if value, has := labels[key]; has && value != more[key] {
			return second.errorf("%s: the label %s has another value at %s:%d; keep one", second.Stream, key, first.Source, first.Line)
		}
		labels[key] = more[key]
	}
	return nil
}

func warningOf(e *input.Error) *varvev1.PolicyWarning {
	return &varvev1.PolicyWarning{Source: e.Source, Line: uint32(e.Line), Path: e.Path, Problem: e.Problem, Remedy: e.Remedy}
}

// applyReader reads one file.
type applyReader struct {
	ApplyDefaults
	source   string
	objects  []*WrittenObject
	passed   input.PassedOver
	warnings []*varvev1.PolicyWarning
	errs     []error
	// documentWarnings counts the calls of warnOfDocument.
	documentWarnings int
}

// warnOfDocument adds a warning that a few bytes can cause. A file may have millions, so only the first ones are kept.
func (r *applyReader) warnOfDocument(w *input.Error) {
	r.documentWarnings++
	switch {
	case r.documentWarnings <= input.MaxProblems:
		r.warnings = append(r.warnings, warningOf(w))
	case r.documentWarnings == input.MaxProblems+1:
		r.warnings = append(r.warnings, warningOf(&input.Error{Source: r.source, Line: w.Line, Problem: "has more warnings from here on"}))
	}
}

func (r *applyReader) file(text []byte) {
	for doc, err := range input.Documents(text) {
		if err != nil {
			r.errs = append(r.errs, input.AsError(err).In(r.source))
			return
		}
		for _, w := range doc.Warnings {
			if len(doc.Objects) == 0 { // a list with a misspelt "items": a prune would delete them
				r.errs = append(r.errs, w.In(r.source))
			}
			r.warnOfDocument(w.In(r.source))
		}
		if len(r.errs) > input.MaxProblems {
			return
		}
		for _, o := range doc.Objects {
			if len(r.errs) > input.MaxProblems {
				return
			}
			if err := r.object(o); err != nil {
				r.errs = append(r.errs, err)
			}
		}
	}
}

func (r *applyReader) object(o input.Object) error {
	if r.Namespace != "" && o.Namespace == "" && input.HasNamespace(o) {
		setNamespace(o.Node, r.Namespace)
	}
	switch {
	case o.Class == input.Policy:
		return r.policy(o)
	case o.Class == input.Service:
		return r.service(o)
	case input.IsAssertion(o) && o.Class == input.Other:
		return r.assertion(o)
	case input.IsApplied(o):
		return r.metadataOnly(o)
	case o.Class == input.Other:
		r.passed.Add(o, input.Policy)
	case applyIsSettings(o.Node):
		r.warnOfDocument(&input.Error{Source: r.source, Line: o.Line, Problem: "is skipped, since it has no field of an object"})
	default:
		return o.Refusal("correct the kind, or take the object out").In(r.source)
	}
	return nil
}

// applyIsSettings reports whether a document has no field of an object, such as the settings of a CI job.
func applyIsSettings(n *yaml.Node) bool {
	has := func(field string) bool { return input.Field(n, field) != nil }
	return n.Kind == yaml.MappingNode && !slices.ContainsFunc([]string{"apiVersion", "kind", "metadata", "spec", "specs", "items"}, has)
}

// setNamespace gives an object its own metadata, since an alias may share that with other objects.
func setNamespace(object *yaml.Node, namespace string) {
	for i := 1; i < len(object.Content); i += 2 {
		old := object.Content[i]
		if object.Content[i-1].Value != "metadata" || old.Kind != yaml.MappingNode {
			continue
		}
		text := func(value string) *yaml.Node {
			return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: value, Line: old.Line}
		}
		own := &yaml.Node{Kind: yaml.MappingNode, Line: old.Line, Content: []*yaml.Node{text("namespace"), text(namespace)}}
		for key, value := range input.Fields(old) {
			if key.Value != "namespace" {
				own.Content = append(own.Content, key, value)
			}
		}
		object.Content[i] = own
	}
}

// add notes an object. Its stream is that of the ordinary event for it.
func (r *applyReader) add(o input.Object, object *eventpb.Object, ordinary *eventpb.Event) (*WrittenObject, error) {
	w := &WrittenObject{Object: object, Source: r.source, Line: o.Line, Protected: input.IsProtected(o)}
	var err error
	w.Stream, err = log.StreamOf(ordinary)
	if err != nil {
		return w, w.errorf("%s: metadata: %v", o.Kind, err)
	}
	r.objects = append(r.objects, w)
	return w, nil
}

func (r *applyReader) policy(o input.Object) error {
	p, warnings, err := policy.ParseObject(r.source, o, policy.Options{Cluster: r.Cluster})
	if err != nil {
		return err
	}
	r.warnings = append(r.warnings, advice.WarningMessages(warnings)...)
	p.Set = policy.StoredPolicy(p.Set)
	w, err := r.add(o, &eventpb.Object{Kind: "policy", Value: &eventpb.Object_Policy{Policy: p.Set}},
		&eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: p.Set}})
	w.Policy = p
	for _, large := range advice.TooLarge(r.source, []*policy.Policy{p}) {
		err = w.errorf("%s: %s; %s", large.Path, large.Problem, large.Remedy)
	}
	if policy.StoredManifest(p.Set) == "" {
		r.warnings = append(r.warnings, &varvev1.PolicyWarning{
			Source:  r.source,
			Line:    uint32(o.Line),
			Problem: "so large that the log stores only its rules, without the manifest",
			Remedy:  "split the policy",
		})
	}
	return err
}

func (r *applyReader) service(o input.Object) error {
	m, err := service.ParseObject(r.source, o)
	for _, text := range m.Warnings {
		r.warnings = append(r.warnings, &varvev1.PolicyWarning{Problem: text})
	}
	for _, set := range m.Services {
		value := &eventpb.Object_Service{Service: &eventpb.ServiceObject{Set: set}}
		_, err = r.add(o, &eventpb.Object{Kind: "service", Value: value}, &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}})
	}
	for _, list := range m.Lists {
		value := &eventpb.Object_Backends{Backends: list}
		_, err = r.add(o, &eventpb.Object{Kind: "backend-list", Value: value},
			&eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}})
	}
	for _, set := range m.Edge {
		value := &eventpb.Object_Edge{Edge: set}
		_, err = r.add(o, &eventpb.Object{Kind: "edge", Value: value}, &eventpb.Event{Payload: &eventpb.Event_EdgeSet{EdgeSet: set}})
	}
	return err
}

func (r *applyReader) assertion(o input.Object) error {
	set, err := assertion.Parse(r.source, o)
	if err != nil {
		return err
	}
	_, err = r.add(o, &eventpb.Object{Kind: "assertion", Value: &eventpb.Object_Assertion{Assertion: set}},
		&eventpb.Event{Payload: &eventpb.Event_AssertionSet{AssertionSet: set}})
	return err
}

// metadataOnly reads a Namespace, a Node or a ServiceExport. Only their names and labels count.
func (r *applyReader) metadataOnly(o input.Object) error {
	var object struct {
		APIVersion string           `yaml:"apiVersion"`
		Kind       string           `yaml:"kind"`
		Metadata   service.Metadata `yaml:"metadata"`
		Spec       map[string]any   `yaml:"spec"`
		Status     map[string]any   `yaml:"status"`
	}
	var errs []error
	for _, problem := range input.Decode(o.Node, &object) {
		problem.Line = cmp.Or(problem.Line, o.Line)
		errs = append(errs, problem.In(r.source))
	}
	delete(object.Spec, "finalizers")
	if len(object.Spec) > 0 {
		fields := strings.Join(slices.Sorted(maps.Keys(object.Spec)), ", ")
		problem := &input.Error{
			Source:  r.source,
			Line:    input.Field(o.Node, "spec").Line,
			Path:    "spec",
			Problem: "varve reads only the metadata of a " + o.Kind,
			Remedy:  "remove " + fields,
		}
		errs = append(errs, problem)
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}
	var err error
	switch meta := object.Metadata; o.Kind {
	case "Namespace":
		set := &eventpb.NamespaceSet{Name: meta.Name, Labels: map[string]string{}}
		maps.Copy(set.Labels, meta.Labels)
		set.Labels[nameLabel] = meta.Name
		value := &eventpb.Object_Namespace{Namespace: set}
		_, err = r.add(o, &eventpb.Object{Kind: "namespace", Value: value},
			&eventpb.Event{Payload: &eventpb.Event_NamespaceSet{NamespaceSet: set}})
	case "Node":
		set := &eventpb.NodeLabelled{Name: meta.Name, Labels: meta.Labels}
		value := &eventpb.Object_NodeLabels{NodeLabels: set}
		_, err = r.add(o, &eventpb.Object{Kind: "node", Value: value}, &eventpb.Event{Payload: &eventpb.Event_NodeLabelled{NodeLabelled: set}})
	default:
		set := &eventpb.ServiceExported{Ref: &eventpb.ServiceRef{Namespace: cmp.Or(meta.Namespace, policy.DefaultName), Name: meta.Name}}
		value := &eventpb.Object_Export{Export: set}
		_, err = r.add(o, &eventpb.Object{Kind: "export", Value: value},
			&eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: set}})
	}
	return err
}
