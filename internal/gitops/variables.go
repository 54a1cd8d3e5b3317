package gitops

import (
	"cmp"
	"encoding/base64"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/fluxcd/pkg/envsubst"
	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
	"github.com/varve-net/varve/internal/x/phrase"
)

// Unknown has variables without a value. They stay in the text as ${NAME}. Each has a version, which changes whenever
// the repository may change its value: the ciphertext, for example.
type Unknown map[string]string

// literal is a key of [Unknown] if Flux does not replace the variables. ${NAME} is then valid text in a rule for HTTP.
const literal = "-"

// Reference matches the use of a variable. Its first group is the name, and its second an operator for a default.
var Reference = regexp.MustCompile(`\$\{#?([A-Za-z_][A-Za-z0-9_]*)(:?[-=])?[^{}]*\}?`)

// In returns the variables on which the meaning of a tree depends, sorted, and the line of the first.
func (u Unknown) In(n *yaml.Node) (names []string, line int) {
	var visit func(n *yaml.Node)
	visit = func(n *yaml.Node) {
		for _, match := range Reference.FindAllStringSubmatch(n.Value, -1) {
			if u.Has(match[1]) {
				names, line = append(names, match[1]), cmp.Or(line, n.Line)
			}
		}
		for _, item := range Items(n) {
			visit(item)
		}
		for key, value := range input.Fields(n) {
			switch key.Value {
			case "description":
			case "http":
				if !u.Has(literal) {
					visit(value)
				}
			case "annotations":
				for name, text := range input.Fields(value) {
					if strings.Contains(name.Value, "cilium") || strings.Contains(name.Value, "varve") {
						visit(text)
					}
				}
			default:
				visit(key)
				visit(value)
			}
		}
	}
	if n != nil && len(u) > 0 {
		visit(n)
	}
	slices.Sort(names)
	return slices.Compact(names), line
}

// Has reports whether a variable lacks its value.
func (u Unknown) Has(name string) bool { return hasKey(u, name) }

// Versions returns a text that changes whenever the value of one of the variables may.
func (u Unknown) Versions(names []string) (text string) {
	for _, name := range names {
		text += u[name]
	}
	return text
}

// Lacking says that variables have no value, and how to give them one.
func Lacking(names []string) (problem, remedy string) {
	problem = "the variable " + names[0] + " has no value"
	if len(names) > 1 {
		problem = "the variables " + phrase.List(names, 5) + " have no value"
	}
	return problem, "give --var " + names[0] + "=VALUE"
}

// variables replaces the variables of one build.
type variables struct {
	*root
	values map[string]string
	// byFlux says that Flux replaces variables here. Elsewhere only the flag gives values.
	byFlux bool
	// complete says that all sources of values are known, so that a default holds.
	complete   bool
	makers     string  // a digest of what makes the sources that are not at hand
	unknown    Unknown // those that were met
	overridden []Part  // encrypted values for which the flag stands in
}

func (r *root) variablesOf(b *build) *variables {
	v := &variables{root: r, values: map[string]string{}, unknown: Unknown{}}
	hidden := Unknown{}
	if b.by != nil && b.by.Kind == fluxKind && At(b.by.Node, "spec", "postBuild") != nil {
		v.byFlux, v.complete = true, true
		for _, ref := range Items(b.by.Node, "spec", "postBuild", "substituteFrom") {
			found := r.lookup(*b.by, Text(ref, "kind"), b.by.Namespace, Text(ref, "name"))
			v.complete = v.complete && (len(found) > 0 || Text(ref, "optional") == "true")
			if v.take(found, hidden); len(found) == 0 {
				v.makers += digest(r.makersOf(*b.by, ref)...)
			}
		}
		for name, value := range input.Fields(At(b.by.Node, "spec", "postBuild", "substitute")) {
			v.values[name.Value] = Text(value)
			delete(hidden, name.Value)
		}
	}
	if v.complete && len(v.values)+len(hidden) == 0 { // Flux then leaves the text as it is
		v.byFlux, v.complete = false, false
	}
	for _, name := range slices.Sorted(maps.Keys(hidden)) {
		r.versions[name] = hidden[name]
		v.values[name] = "${" + name + "}"
		if r.Variables[name] != "" {
			p := r.gap(Aside, b.by.path, b.by.Line,
				"its value in the repository is not known, and --var gives one for both sides", "", name, hidden[name])
			p.Subject, p.path = "the variable "+name, "" // it is about no file
			v.overridden = append(v.overridden, p)
		}
	}
	for name, value := range r.Variables {
		if _, isHidden := hidden[name]; isHidden || !hasKey(v.values, name) {
			v.values[name] = value
		}
	}
	return v
}

// digest changes whenever a value may.
func (v *variables) digest() string {
	parts := []string{v.makers}
	for _, name := range slices.Sorted(maps.Keys(v.values)) {
		parts = append(parts, name, v.values[name], v.versions[name])
	}
	return digest(parts...)
}

func hasKey(m map[string]string, key string) bool {
	_, ok := m[key]
	return ok
}

// take adds the values of a ConfigMap or Secret. Those that are encrypted, or differ between its candidates, are hidden.
func (v *variables) take(candidates []item, hidden Unknown) {
	all := map[string][]string{}
	for _, it := range candidates {
		for _, field := range []string{"data", "stringData"} {
			for name, node := range input.Fields(At(it.Node, field)) {
				value := Text(node) // a Secret without base64 is encrypted, or Kubernetes refuses it
				if data, err := base64.StdEncoding.DecodeString(value); err == nil && it.Kind == "Secret" && field == "data" {
					value = string(data)
				}
				all[name.Value] = append(all[name.Value], value)
			}
		}
	}
	for name, values := range all {
		v.complete = v.complete && name != unreadKey
		values = slices.Compact(values)
		if len(values) > 1 || isCiphertext(values[0]) {
			hidden[name] = digest(values...)
		} else {
			v.values[name] = values[0]
			delete(hidden, name)
		}
	}
}

// inItems returns objects with their variables replaced.
func (v *variables) inItems(items []item) (out []item) {
	for _, it := range items {
		const key = fluxGroup + "/substitute"
		node := it.Node
		if Text(node, "metadata", "labels", key) != "disabled" && Text(node, "metadata", "annotations", key) != "disabled" {
			node = MapScalars(node, "${", v.replace)
		}
		objects, err := []input.Object{it.Object}, error(nil)
		if node != it.Node {
			objects, err = input.ObjectsOf(node)
		}
		if err != nil { // the command reports it when it reads the part
			it.Node = node
			objects = []input.Object{it.Object}
		}
		for _, o := range objects {
			out = append(out, item{it.path, o})
		}
	}
	return out
}

// unquoted matches the texts that kustomize prints without quotes. Flux replaces variables in that output, so the value
// decides whether the result is a string, a number or a list.
var unquoted = regexp.MustCompile(`^[\w$./][^\s#]*$`)

func (v *variables) replace(n *yaml.Node) *yaml.Node {
	references := Reference.FindAllStringSubmatch(n.Value, -1)
	if !v.byFlux && !slices.ContainsFunc(references, func(match []string) bool { return hasKey(v.values, match[1]) }) {
		for _, match := range references {
			v.unknown[match[1]], v.unknown[literal] = v.versions[match[1]], ""
		}
		return n
	}
	var missing []string
	text, err := envsubst.Eval(n.Value, func(name string) (string, bool) {
		value, ok := v.values[name]
		if !ok && (!v.complete || slices.ContainsFunc(references, func(match []string) bool { return match[1] == name && match[2] == "" })) {
			value = "${" + name + "}"
		}
		for _, match := range Reference.FindAllStringSubmatch(value, -1) { // a parent may have passed on what it did not know
			missing = append(missing, match[1])
		}
		if !v.spend(len(value)) {
			return "", true
		}
		return strings.ReplaceAll(value, "\n", ""), true
	})
	if err != nil {
		for _, match := range references {
			missing = append(missing, match[1])
		}
	}
	for _, name := range missing {
		v.unknown[name] = v.versions[name] + v.makers
		if !strings.Contains(text, "${"+name) { // a function has changed it
			text += "${" + name + "}"
		}
	}
	out := scalar(text)
	if missing == nil && unquoted.MatchString(n.Value) {
		if root, _, err := input.Settings([]byte(text)); err == nil && root != nil { // a value is one document
			out = relocate(root, nil)
		}
	}
	out.Line = n.Line
	return out
}
