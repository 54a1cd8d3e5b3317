package charts

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// Output is a rendered release.
type Output struct {
	// Text has its objects, with its hooks. It also has the workloads that only some clusters get.
	Text []byte
	// Unstable has the keys of labels whose values only the deployer knows. They matter if a policy selects by them.
	// It has "toServices" if that holds for a Service.
	Unstable []string
}

// Effect is what an object means for the network. Images, for example, are no part of it.
type Effect struct {
	// Name has the kind, the namespace and the name.
	Name    string
	Content string
	// Labels are those that policies select.
	Labels map[string]string
}

var (
	deployerKind   = regexp.MustCompile(`^(\w+\.toolkit\.fluxcd\.io/|helm\.cattle\.io/|argoproj\.io/\w+ Application)`)
	embeddedPolicy = regexp.MustCompile(`kind\\?"?: *\\?["']?\w*NetworkPolicy`)
	readAnnotation = regexp.MustCompile(`cilium|varve|/hook$|/hook-delete-policy$`)
)

// EffectOf returns the effect of an object, and false if it has none.
func EffectOf(o input.Object) (Effect, bool) {
	if o.Kind == "" || o.Kind == "CustomResourceDefinition" {
		return Effect{}, false
	}
	e := Effect{Name: o.Kind + " " + strings.TrimPrefix(o.Namespace+"/"+o.Name, "/"), Labels: map[string]string{}}
	var content []string
	add := func(key string, n *yaml.Node) {
		if n != nil {
			content = append(content, key+string(input.OneLine(n)))
		}
	}
	metadata := input.Field(o.Node, "metadata")
	if o.IsWorkload() {
		metadata = input.Field(o.PodTemplate(), "metadata")
		for key, value := range input.Fields(input.Field(o.PodTemplate(), "spec")) {
			switch key.Value {
			case "serviceAccountName", "serviceAccount", "hostNetwork":
				add(key.Value, value)
			case "containers", "initContainers":
				for _, container := range value.Content {
					add("ports", input.Field(container, "ports"))
				}
			}
		}
	} else if o.Class == input.Service && o.Kind == "Service" {
		add("selector", input.Field(input.Field(o.Node, "spec"), "selector"))
	} else if !hasOnlyLabels(o) {
		for key, value := range input.Fields(o.Node) {
			if key.Value != "metadata" && key.Value != "status" {
				add(key.Value, value)
			}
		}
		makesOthers := deployerKind.MatchString(o.APIVersion+" "+o.Kind) || slices.ContainsFunc(content, embeddedPolicy.MatchString)
		if o.Class == input.Other && !makesOthers {
			return Effect{}, false
		}
		for key, value := range input.Fields(input.Field(metadata, "annotations")) {
			if readAnnotation.MatchString(key.Value) {
				add(key.Value, value)
			}
		}
	}
	for key, value := range input.Fields(input.Field(metadata, "labels")) {
		e.Labels[key.Value] = value.Value
	}
	slices.Sort(content)
	e.Content = strings.Join(content, "\n")
	return e, true
}

func hasOnlyLabels(o input.Object) bool {
	return o.APIVersion == "v1" && (o.Kind == "Namespace" || o.Kind == "Node")
}

// object is an object of a release that has an effect.
type object struct {
	Effect
	of input.Object
}

// objectsIn returns the objects of helm's output by their names.
func objectsIn(text []byte) map[string]object {
	objects := map[string]object{}
	for o, err := range (input.File{Text: text}).Objects() {
		e, matters := Effect{Name: "whether the output is valid"}, true
		if err == nil {
			e, matters = EffectOf(o)
		}
		if !matters {
			continue
		}
		key := e.Name
		for i := 2; objects[key].Name != ""; i++ { // hooks may share a name
			key = fmt.Sprint(e.Name, "#", i)
		}
		objects[key] = object{e, o}
	}
	return objects
}

// comparison compares variants of a release with its reference.
type comparison struct {
	text     []byte
	objects  map[string]object
	unstable map[string]bool
}

func newComparison(reference []byte) *comparison {
	return &comparison{text: slices.Clone(reference), objects: objectsIn(reference), unstable: map[string]bool{}}
}

// add compares a variant. It returns the name of an object by which the release is undecided, or "".
func (c *comparison) add(text []byte) string {
	objects := objectsIn(text)
	all := maps.Clone(objects)
	maps.Copy(all, c.objects)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		ours, inOurs := c.objects[key]
		theirs, inTheirs := objects[key]
		switch o := all[key].of; {
		case o.IsWorkload() && !inTheirs: // a workload too many hides no connection
			continue
		case o.IsWorkload() && !inOurs:
			c.addWorkload(key, theirs)
			continue
		case hasOnlyLabels(o), inOurs == inTheirs && ours.Content == theirs.Content:
		case o.Class == input.Service:
			c.unstable["toServices"] = true
		default:
			return all[key].Name
		}
		for _, labels := range []map[string]string{ours.Labels, theirs.Labels} {
			for label := range labels {
				a, hasA := ours.Labels[label]
				b, hasB := theirs.Labels[label]
				if a != b || hasA != hasB {
					c.unstable[label] = true
				}
			}
		}
	}
	return ""
}

// addWorkload adds a workload that the reference lacks, unless it only has another name, such as one with the revision.
func (c *comparison) addWorkload(key string, w object) {
	for _, other := range c.objects {
		samePlace := other.of.Kind == w.of.Kind && other.of.Namespace == w.of.Namespace
		if samePlace && other.Content == w.Content && maps.Equal(other.Labels, w.Labels) {
			if w.of.Kind == "Job" { // Kubernetes makes labels of the name
				c.unstable["job-name"], c.unstable["batch.kubernetes.io/job-name"] = true, true
			}
			return
		}
	}
	c.objects[key] = w
	c.text = slices.Concat(c.text, []byte("\n---\n"), input.OneLine(w.of.Node), []byte("\n"))
}

func (c *comparison) output() Output {
	return Output{Text: c.text, Unstable: slices.Sorted(maps.Keys(c.unstable))}
}
