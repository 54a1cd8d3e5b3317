// Package manifests reads the two sides of a change from files, folders or git revisions, and makes the input of
// package policydiff from them.
package manifests

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/model/reduce"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/service"
)

// Options of [Read].
type Options struct {
	Cluster   string // name of the local cluster
	Stdin     io.Reader
	Recursive bool
}

// Side has the objects of one side of a change.
type Side struct {
	options    Options
	policies   map[policy.Ref]*policy.Policy
	workloads  map[workloadKey]*workload
	namespaces map[string]map[string]string
	nodes      map[string]map[string]string
	services   map[string]*eventpb.ServiceSet
	backends   map[string]*eventpb.BackendsChanged
	// opaque has the names of objects whose effect is not known in full, by their content.
	opaque   map[string]string
	places   map[string]place // by the name of the object
	passed   input.PassedOver
	warnings []string
}

// place is where an object is, with a digest of its content.
type place struct {
	file   string
	digest [sha256.Size]byte
}

// Read reads a file, a folder, "-", REVISION or REVISION:PATH. A name that exists on the disk is no revision. The
// error joins all problems of the input.
func Read(ctx context.Context, name string, options Options) (*Side, error) {
	s := &Side{
		options: options, policies: map[policy.Ref]*policy.Policy{}, workloads: map[workloadKey]*workload{},
		namespaces: map[string]map[string]string{}, nodes: map[string]map[string]string{}, services: map[string]*eventpb.ServiceSet{},
		backends: map[string]*eventpb.BackendsChanged{}, opaque: map[string]string{}, places: map[string]place{},
	}
	path, shown := name, strings.NewReplacer()
	if _, err := os.Lstat(name); name != input.StdinPath && errors.Is(err, os.ErrNotExist) {
		c, err := checkOut(ctx, name)
		if err != nil {
			return nil, err
		}
		defer c.remove()
		path, shown, s.warnings = c.path, strings.NewReplacer(c.root+"/", c.revision+":", c.root, c.revision+":"), c.notes
	}
	files, notes, err := input.Find([]string{path}, input.Options{Stdin: options.Stdin, Recursive: options.Recursive, Workloads: true})
	if errors.Is(err, input.ErrNoFiles) {
		notes = append(notes, name+": has no manifests")
	} else if err != nil {
		if e, ok := errors.AsType[*os.PathError](err); ok {
			e.Path = shown.Replace(e.Path)
		}
		return nil, err
	}
	for _, note := range notes {
		s.warnf("%s", shown.Replace(note))
	}
	var errs []error
	for _, f := range files {
		if f.Name = shown.Replace(f.Name); f.Err != nil {
			f.Err = &input.Error{Source: f.Name, Line: f.Err.Line, Path: f.Err.Path, Problem: f.Err.Problem, Remedy: shown.Replace(f.Err.Remedy)}
		}
		for o, err := range f.Objects() {
			if err == nil {
				err = s.add(f.Name, o)
			}
			if err != nil && len(errs) < input.MaxProblems {
				errs = append(errs, err)
			}
		}
	}
	return s, errors.Join(errs...)
}

func (s *Side) warnf(format string, args ...any) {
	s.warnings = append(s.warnings, fmt.Sprintf(format, args...))
}

func nameOf(o input.Object) string {
	return strings.TrimSpace(o.Kind + " " + strings.TrimPrefix(o.Namespace+"/"+o.Name, "/"))
}

func (s *Side) add(file string, o input.Object) (err error) {
	core := o.Class == input.Other && o.APIVersion == "v1"
	switch {
	case o.Class == input.Policy:
		return s.addPolicy(file, o)
	case o.Class == input.Service && strings.HasPrefix(o.Kind, "Cilium"): // pools and announcements change no verdict
		s.passed.Add(o, input.Policy)
	case o.Class == input.Service:
		err = s.addService(file, o)
	case o.IsWorkload():
		err = s.addWorkload(file, o)
	case core && o.Kind == "Namespace":
		s.claim(file, nameOf(o), o)
		s.namespaces[o.Name], err = labelsOf(o.Node)
	case core && o.Kind == "Node":
		s.claim(file, nameOf(o), o)
		s.nodes[o.Name], err = labelsOf(o.Node)
	case o.Class == input.Other:
		s.passed.Add(o, input.Policy)
	case o.Class == input.Foreign, !o.IsTwo() && slices.ContainsFunc(input.Ignored(), func(k input.IgnoredKinds) bool { return slices.Contains(k.Kinds, o.Kind) }):
		s.warnf("%s: varve does not enforce it, so it is left out", nameOf(o))
		s.addOpaque(o, false)
	case o.Kind == "" && o.APIVersion == "" && input.Field(o.Node, "spec") == nil && input.Field(o.Node, "specs") == nil:
		s.passed.Add(input.Object{Kind: "without a kind", Class: input.Other}, input.Policy) // such as Helm's values
	default:
		err = o.Refusal("correct the kind, or take the object out")
	}
	if err != nil {
		return input.AsError(err).In(file)
	}
	return nil
}

// claim notes the file of an object. Of two objects with one name the later one counts, but a change of either must be seen.
func (s *Side) claim(file, name string, o input.Object) {
	if earlier, twice := s.places[name]; twice {
		s.warnf("%s: %s replaces the one in %s; compare one environment at a time", file, name, earlier.file)
		s.opaque[name+string(earlier.digest[:])] = name
	}
	s.places[name] = place{file, sha256.Sum256([]byte(content(o.Node, false) + content(input.Field(input.Field(o.Node, "metadata"), "labels"), false)))}
}

// addOpaque notes an object whose effect is not known in full. With unordered, the order of its lists has no meaning.
func (s *Side) addOpaque(o input.Object, unordered bool) {
	s.opaque[o.Kind+o.Namespace+content(o.Node, unordered)] = nameOf(o)
}

func (s *Side) addPolicy(file string, o input.Object) error {
	options := policy.Options{Cluster: s.options.Cluster}
	p, _, err := policy.ParseObject(file, o, options)
	if err != nil {
		isMistake := func(e *policy.FieldError) bool {
			return e.Code == policy.CodeMisspelt || !errors.Is(e, policy.ErrUnsupported) && e.Code != policy.CodeStricter
		}
		text, jsonErr := jsonOf(o)
		if jsonErr != nil || slices.ContainsFunc(policy.FieldErrors(err), isMistake) {
			return err
		}
		reduced, reduceErr := reduce.Parse(text, options)
		if reduceErr != nil {
			return err
		}
		p = reduced.Policy
		for _, change := range reduced.Changes {
			s.warnf("%s uses what varve lacks, and is compared as varve would enforce it: %s", p.Ref, change)
		}
		s.addOpaque(o, true)
	}
	s.claim(file, p.Ref.String(), o)
	s.policies[p.Ref] = p
	return nil
}

func jsonOf(o input.Object) ([]byte, error) {
	var tree any
	if err := o.Node.Decode(&tree); err != nil {
		return nil, err
	}
	return json.Marshal(tree)
}

// addService reads what toServices needs: the labels and the selector of a service, and the addresses of backends.
func (s *Side) addService(file string, o input.Object) (err error) {
	namespace := cmp.Or(o.Namespace, policy.DefaultName)
	key := namespace + "/" + o.Name
	s.claim(file, o.Kind+" "+key, o)
	if o.Kind == "Service" {
		set := &eventpb.ServiceSet{Ref: &eventpb.ServiceRef{Namespace: namespace, Name: o.Name}, Type: eventpb.ServiceType_CLUSTER_IP, Headless: true}
		if set.Labels, err = labelsOf(o.Node); err == nil {
			set.Selector, err = stringMap(input.Field(input.Field(o.Node, "spec"), "selector"))
		}
		s.services[key] = set
		return err
	}
	var parsed service.Manifests
	text, err := jsonOf(o)
	if err == nil {
		parsed, err = service.Parse(nameOf(o), text)
	}
	if err != nil {
		s.warnf("%s is left out: %v", nameOf(o), err)
		s.addOpaque(o, true)
	}
	for _, list := range parsed.Lists {
		s.backends[key] = list
	}
	return nil
}

// undecided returns the names of the opaque objects that are not the same on both sides.
func undecided(sides [2]*Side) []string {
	names := map[string]bool{}
	for i, s := range sides {
		for content, name := range s.opaque {
			if _, same := sides[1-i].opaque[content]; !same {
				names[name] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(names))
}
