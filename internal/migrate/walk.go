package migrate

import (
	"iter"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// field is a value within an object.
type field struct {
	*yaml.Node
	// keys lead to it from the object. An item of a list has the key "".
	keys []string
}

// fieldsOf yields all values below an object. A field's keys are valid only until the next one.
// The visitors of kyaml see only one level, and its package walk merges trees by their schema.
func fieldsOf(o input.Object) iter.Seq[field] {
	return func(yield func(field) bool) { field{Node: o.Node}.below(yield) }
}

func (f field) below(yield func(field) bool) bool {
	visit := func(key string, n *yaml.Node) bool {
		inner := field{n, append(f.keys, key)}
		return yield(inner) && inner.below(yield)
	}
	for key, value := range input.Fields(f.Node) {
		if !visit(key.Value, value) {
			return false
		}
	}
	return f.Kind != yaml.SequenceNode || !slices.ContainsFunc(f.Content, func(item *yaml.Node) bool { return !visit("", item) })
}

// key returns the last key.
func (f field) key() string { return f.keys[len(f.keys)-1] }

// endsWith reports whether these are the last keys. "*" stands for any key.
func (f field) endsWith(keys ...string) bool {
	return len(keys) <= len(f.keys) && slices.EqualFunc(f.keys[len(f.keys)-len(keys):], keys, func(have, want string) bool {
		return want == "*" || have == want
	})
}

// is reports whether these are all keys.
func (f field) is(keys ...string) bool { return len(keys) == len(f.keys) && f.endsWith(keys...) }

// variable returns the first variable in the field's key or value, or "".
func (f field) variable() string {
	if f.Kind == yaml.MappingNode && len(f.Content) > 0 && f.Content[0].Kind == yaml.MappingNode { // YAML reads {{ .Name }} so
		return "{{ ... }}"
	}
	return variable.FindString(f.key() + " " + f.Value)
}

func (f field) inSpec() bool { return f.keys[0] == "spec" || f.keys[0] == "specs" }

// path returns the keys for people, without the items of lists.
func (f field) path() string {
	return strings.Join(slices.DeleteFunc(slices.Clone(f.keys), func(key string) bool { return key == "" }), ".")
}
