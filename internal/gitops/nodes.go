package gitops

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// NameOf returns the kind, namespace and name of an object.
func NameOf(o input.Object) string {
	return strings.TrimSpace(o.Kind + " " + strings.TrimPrefix(o.Namespace+"/"+o.Name, "/"))
}

func is(o input.Object, group string, kinds ...string) bool {
	return strings.HasPrefix(o.APIVersion, group) && slices.Contains(kinds, o.Kind)
}

// At returns the node at a path of keys, or nil. A key may be any text. The Lookup of kyaml would take a key such as "0",
// "-" or "[a=b]" for an item of a list.
func At(n *yaml.Node, keys ...string) *yaml.Node {
	for _, key := range keys {
		n = input.Field(n, key)
	}
	return n
}

// Text returns the scalar at a path of keys, or "".
func Text(n *yaml.Node, keys ...string) string {
	n = At(n, keys...)
	if n != nil && n.ShortTag() != "!!null" {
		return n.Value
	}
	return ""
}

// Items returns the items of the list at a path of keys.
func Items(n *yaml.Node, keys ...string) []*yaml.Node {
	n = At(n, keys...)
	if n != nil && n.Kind == yaml.SequenceNode {
		return n.Content
	}
	return nil
}

// With returns a copy of a mapping with a value at a path of keys. nil removes the value. Trees are never changed in
// place, since they share nodes. That rules out the setters of kyaml, which change a tree in place.
func With(n, value *yaml.Node, keys ...string) *yaml.Node {
	if len(keys) == 0 {
		return value
	}
	out := &yaml.Node{Kind: yaml.MappingNode}
	if n != nil {
		out.Line = n.Line
	}
	next, placed := With(input.Field(n, keys[0]), value, keys[1:]...), false
	for k, v := range input.Fields(n) {
		if k.Value == keys[0] && !placed {
			v, placed = next, true
		}
		if v != nil {
			out.Content = append(out.Content, k, v)
		}
	}
	if !placed && next != nil {
		out.Content = append(out.Content, scalar(keys[0]), next)
	}
	return out
}

func scalar(text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: text}
}

// MapScalars returns a tree in which f has replaced each scalar that contains a text, keys too.
func MapScalars(n *yaml.Node, containing string, f func(*yaml.Node) *yaml.Node) *yaml.Node {
	if n.Kind == yaml.ScalarNode && strings.Contains(n.Value, containing) {
		return f(n)
	}
	out := n
	for i, child := range n.Content {
		if mapped := MapScalars(child, containing, f); mapped != child {
			if out == n {
				out = &yaml.Node{Kind: n.Kind, Line: n.Line, Content: slices.Clone(n.Content)}
			}
			out.Content[i] = mapped
		}
	}
	return out
}

// Canonical returns a text of a tree that style and the order of keys do not change. With unordered, neither does the
// order of lists.
func Canonical(n *yaml.Node, unordered bool) string {
	if n == nil {
		return ""
	}
	if n.Kind == yaml.ScalarNode {
		return strconv.Quote(n.Value)
	}
	var parts []string
	for key, value := range input.Fields(n) {
		parts = append(parts, key.Value+":"+Canonical(value, unordered))
	}
	for _, item := range Items(n) {
		parts = append(parts, Canonical(item, unordered))
	}
	if unordered || n.Kind == yaml.MappingNode {
		slices.Sort(parts)
	}
	return "(" + strings.Join(parts, ",") + ")"
}

// without returns the canonical text of a mapping without some keys.
func without(n *yaml.Node, keys ...string) string {
	for _, key := range keys {
		n = With(n, nil, key)
	}
	return Canonical(n, false)
}

func digest(parts ...string) string {
	h := sha256.New()
	for _, part := range parts {
		fmt.Fprintf(h, "%d:%s", len(part), part)
	}
	return string(h.Sum(nil))
}

// decode fills a value by its JSON tags. Numbers are strings, and unknown fields are passed over.
func decode(n *yaml.Node, to any) error {
	text, err := json.Marshal(plain(n))
	if err != nil {
		return err
	}
	return json.Unmarshal(text, to)
}

func plain(n *yaml.Node) any {
	switch {
	case n == nil || n.ShortTag() == "!!null":
		return nil
	case n.ShortTag() == "!!bool":
		return strings.EqualFold(n.Value, "true")
	case n.Kind == yaml.MappingNode:
		fields := map[string]any{}
		for key, value := range input.Fields(n) {
			fields[key.Value] = plain(value)
		}
		return fields
	case n.Kind == yaml.SequenceNode:
		items := make([]any, len(n.Content))
		for i, item := range n.Content {
			items[i] = plain(item)
		}
		return items
	}
	return n.Value
}
