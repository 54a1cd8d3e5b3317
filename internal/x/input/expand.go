package input

import (
	"fmt"
	"slices"

	"go.yaml.in/yaml/v3"
)

// extent is the size of a tree with its aliases written out.
type extent struct{ values, bytes, depth int }

// expander replaces aliases and merge keys in the documents of one file. It visits each node once, and copies
// no tree: an alias becomes a second pointer to the node of its anchor.
type expander struct {
	anchors  map[*yaml.Node]extent // only complete ones
	repeated extent                // by all aliases so far
	warnings []*Error
}

func (x *expander) expand(n *yaml.Node, depth int) (*yaml.Node, extent, error) {
	if n.Kind == yaml.AliasNode {
		return x.alias(n, depth)
	}
	if depth > MaxDepth {
		return nil, extent{}, tooDeep(n.Line)
	}
	size := extent{values: 1, bytes: len(n.Value)}
	for i, c := range n.Content {
		child, s, err := x.expand(c, depth+1)
		if err != nil {
			return nil, extent{}, err
		}
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			s.values-- // a key is no value
		}
		n.Content[i] = child
		size = extent{size.values + s.values, size.bytes + s.bytes, max(size.depth, s.depth+1)}
	}
	if n.Anchor != "" {
		x.anchors[n] = size
	}
	return n, size, x.merge(n)
}

func (x *expander) alias(n *yaml.Node, depth int) (*yaml.Node, extent, error) {
	size, complete := x.anchors[n.Alias]
	x.repeated.values += size.values
	x.repeated.bytes += size.bytes
	var err error
	switch {
	case !complete:
		err = &Error{Line: n.Line, Problem: "the alias *" + n.Value + " is within its own anchor", Remedy: "write the value out"}
	case depth+size.depth > MaxDepth:
		err = tooDeep(n.Line)
	case x.repeated.values > MaxAliasValues:
		err = &Error{Line: n.Line, Problem: fmt.Sprintf("aliases repeat over %d values", MaxAliasValues), Remedy: "split the input"}
	case x.repeated.bytes > MaxAliasBytes:
		err = &Error{Line: n.Line, Problem: fmt.Sprintf("aliases repeat over %d MiB of text", MaxAliasBytes>>20), Remedy: "split the input"}
	}
	return n.Alias, size, err
}

func tooDeep(line int) *Error {
	return &Error{Line: line, Problem: fmt.Sprintf("nested over %d levels", MaxDepth)}
}

// merge replaces the merge keys of a mapping by the fields that they bring (https://yaml.org/type/merge.html). The
// mapping's own fields win, and in a list of mappings the earlier one. Of two merge keys the later wins, as in kubectl.
func (x *expander) merge(n *yaml.Node) error {
	if Field(n, "<<") == nil {
		return nil
	}
	var content, merges []*yaml.Node
	own := map[string]int{} // the index of the key in content
	before := 0             // the length of content at the last merge key
	for key, value := range Fields(n) {
		if key.ShortTag() == "!!merge" {
			merges, before = append(merges, value), len(content)
			continue
		}
		own[key.Value] = len(content)
		content = append(content, key, value)
	}
	for _, value := range slices.Backward(merges) {
		sources := []*yaml.Node{value}
		if value.Kind == yaml.SequenceNode {
			sources = value.Content
		}
		for _, source := range sources {
			if source.Kind != yaml.MappingNode {
				return &Error{Line: n.Line, Problem: "the merge key << needs a mapping, or a list of mappings"}
			}
			first := len(content)
			for key, value := range Fields(source) {
				at, has := own[key.Value]
				switch {
				case !has || at >= first: // a key that the source has twice stays twice, and is refused later
					own[key.Value] = len(content)
					content = append(content, key, value)
				case at < before:
					x.warnOverridden(content[at], content[at+1], value)
				}
			}
		}
	}
	n.Content = content
	return nil
}

// warnOverridden is for a field that comes before a merge key which has it too. There kubectl departs from YAML.
func (x *expander) warnOverridden(key, own, merged *yaml.Node) {
	if same := own == merged || (own.Kind == yaml.ScalarNode && own.Value == merged.Value); same || len(x.warnings) >= MaxProblems {
		return
	}
	x.warnings = append(x.warnings, &Error{
		Line:    key.Line,
		Problem: fmt.Sprintf("%.64q has this value, but kubectl takes that of the merge key << after it", key.Value),
		Remedy:  "put << first",
	})
}
