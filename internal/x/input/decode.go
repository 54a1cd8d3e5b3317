package input

import (
	"cmp"
	"encoding"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Decode fills what to points at from a tree, by the rules of [yaml.Node.Decode]. It refuses unknown fields and keys
// that are given twice. It takes a number or boolean also in quotes. If n is nil, it does nothing.
func Decode(n *yaml.Node, to any) []*Error {
	if n == nil {
		return nil
	}
	var d decoder
	n = d.prepare(n, reflect.TypeOf(to), nil)
	if len(d.problems) > 0 {
		return d.problems
	}
	err := n.Decode(to)
	if wrong, ok := errors.AsType[*yaml.TypeError](err); ok {
		for _, message := range wrong.Errors[:min(len(wrong.Errors), MaxProblems)] {
			d.problems = append(d.problems, &Error{Problem: message})
		}
	} else if err != nil {
		d.problems = append(d.problems, syntaxError(err, nil))
	}
	return d.problems
}

// DecodeSettings is [Settings] followed by [Decode].
func DecodeSettings(data []byte, to any) (unread *Error, err error) {
	root, unread, err := Settings(data)
	for _, problem := range Decode(root, to) {
		err = errors.Join(err, problem)
	}
	return unread, err
}

type decoder struct{ problems []*Error }

func (d *decoder) fail(line int, path []string, problem, remedy string) {
	if len(d.problems) < MaxProblems {
		d.problems = append(d.problems, &Error{
			Line:    line,
			Path:    strings.TrimPrefix(strings.Join(path, ""), "."),
			Problem: problem,
			Remedy:  remedy,
		})
	}
}

// prepare checks a tree against a type, and returns the tree that the library should decode. It does not change n.
func (d *decoder) prepare(n *yaml.Node, t reflect.Type, path []string) *yaml.Node {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	element := reflect.TypeFor[any]()
	if t.Kind() == reflect.Slice || t.Kind() == reflect.Map {
		element = t.Elem()
	}
	if want := wantedShape(n, t); want != "" {
		d.fail(n.Line, path, "must be "+want, "")
		return n
	}
	switch n.Kind {
	case yaml.MappingNode:
		return d.mapping(n, t, element, path)
	case yaml.SequenceNode:
		list := &yaml.Node{Kind: n.Kind, Line: n.Line}
		for i, item := range n.Content {
			list.Content = append(list.Content, d.prepare(item, element, append(path, "["+strconv.Itoa(i)+"]")))
		}
		return list
	}
	integer := t.Kind() >= reflect.Int && t.Kind() <= reflect.Uint64
	boolean := t.Kind() == reflect.Bool && (n.Value == "true" || n.Value == "false")
	if (integer && IsDecimal(n.Value)) || boolean {
		n = &yaml.Node{Kind: n.Kind, Line: n.Line, Value: n.Value}
	}
	if t.PkgPath() != "" { // such as a duration, which has its own syntax
		return n
	}
	switch {
	case integer && !fitsInteger(n, t):
		want := "a whole number"
		if t.Kind() >= reflect.Uint {
			want += fmt.Sprintf(" from 0 to %d", uint64(math.MaxUint64)>>(64-t.Bits()))
		}
		d.fail(n.Line, path, fmt.Sprintf("%.64q: want %s", n.Value, want), "")
	case t.Kind() == reflect.Bool && n.Decode(new(bool)) != nil:
		d.fail(n.Line, path, fmt.Sprintf("%.64q: want true or false", n.Value), "")
	}
	return n
}

// fitsInteger reports whether a node is a whole number that a type of integers can hold.
func fitsInteger(n *yaml.Node, t reflect.Type) bool {
	if n.Decode(reflect.New(t).Interface()) != nil {
		return false
	}
	var exact float64 // the library would cut off a fraction
	return n.Decode(&exact) != nil || exact == math.Trunc(exact)
}

// wantedShape says what a node must be to fit a type, or returns "" if it fits.
func wantedShape(n *yaml.Node, t reflect.Type) string {
	pointer := reflect.PointerTo(t)
	shapeless := n.Kind == yaml.AliasNode || n.Kind == yaml.DocumentNode || n.ShortTag() == "!!null"
	takesAnyShape := t.Kind() == reflect.Interface || t == reflect.TypeFor[yaml.Node]()
	if shapeless || takesAnyShape {
		return ""
	}
	if pointer.Implements(reflect.TypeFor[yaml.Unmarshaler]()) || pointer.Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return ""
	}
	kind, want := yaml.ScalarNode, "a single value"
	if t.Kind() == reflect.Struct || t.Kind() == reflect.Map {
		kind, want = yaml.MappingNode, "a mapping of keys to values"
	} else if t.Kind() == reflect.Slice || t.Kind() == reflect.Array {
		kind, want = yaml.SequenceNode, "a list"
	}
	if n.Kind == kind {
		return ""
	}
	return want
}

// keysAtOnce is how many keys the library gets in one mapping. It compares each key with each other one, so a larger
// mapping is handed to it as a merge of small ones.
const keysAtOnce = 64

func (d *decoder) mapping(n *yaml.Node, t, element reflect.Type, path []string) *yaml.Node {
	var fields map[string]reflect.Type
	if t.Kind() == reflect.Struct {
		fields = map[string]reflect.Type{}
		for f := range t.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("yaml"), ","); f.IsExported() {
				fields[cmp.Or(name, strings.ToLower(f.Name))] = f.Type
			}
		}
	}
	out := &yaml.Node{Kind: n.Kind, Line: n.Line}
	lines := map[string]int{}
	for key, value := range Fields(n) {
		at := append(path, ".", key.Value)
		first, twice := lines[key.Value]
		lines[key.Value] = key.Line
		switch {
		case len(d.problems) == MaxProblems:
		case key.Kind != yaml.ScalarNode:
			d.fail(key.Line, path, "the key must be a string", "")
		case twice:
			d.fail(key.Line, at, fmt.Sprintf("the key is given twice, first on line %d", first), "remove one")
		case fields == nil:
			out.Content = append(out.Content, key, d.prepare(value, element, at))
		case fields[key.Value] == nil:
			d.fail(key.Line, at, "unknown field", suggestField(key.Value, fields))
		default:
			out.Content = append(out.Content, key, d.prepare(value, fields[key.Value], at))
		}
	}
	if len(out.Content) > 2*keysAtOnce {
		parts := &yaml.Node{Kind: yaml.SequenceNode}
		for content := range slices.Chunk(out.Content, 2*keysAtOnce) {
			parts.Content = append(parts.Content, &yaml.Node{Kind: yaml.MappingNode, Line: n.Line, Content: content})
		}
		out.Content = []*yaml.Node{{Kind: yaml.ScalarNode, Tag: "!!merge", Value: "<<"}, parts}
	}
	return out
}

// suggestField suggests a field that differs only in upper and lower case, or at its end.
func suggestField(key string, fields map[string]reflect.Type) string {
	key = strings.ToLower(key)
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		lower := strings.ToLower(name)
		if strings.TrimSuffix(lower, "s") == strings.TrimSuffix(key, "s") || (len(key) > 4 && strings.HasPrefix(lower, key)) {
			return "did you mean " + name + "?"
		}
	}
	return ""
}

// IsDecimal reports whether a text is a number without sign and leading zeros, which every program reads alike.
func IsDecimal(text string) bool {
	n, err := strconv.ParseUint(text, 10, 63)
	return err == nil && strconv.FormatUint(n, 10) == text
}
