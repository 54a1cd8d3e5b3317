package gitops

import (
	"cmp"
	"slices"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// relocate returns a copy of what kustomize has made, with the lines of the same places in its source. What a patch
// has added has no line of its own.
func relocate(n, source *yaml.Node) *yaml.Node {
	out := &yaml.Node{Kind: n.Kind, Tag: n.Tag, Style: n.Style, Value: n.Value}
	if source != nil {
		out.Line = source.Line
	}
	isString := n.Kind == yaml.ScalarNode && n.Tag == "!!str"
	if isString && (source == nil || source.Value != n.Value) {
		out.Style = yaml.DoubleQuotedStyle // such as a label "true"
	}
	for i, child := range Items(n) {
		var from *yaml.Node
		if items := Items(source); i < len(items) {
			from = items[i]
		}
		out.Content = append(out.Content, relocate(child, from))
	}
	if n.Kind != yaml.MappingNode {
		return out
	}
	sources := map[string][2]*yaml.Node{}
	for key, value := range input.Fields(source) {
		sources[key.Value] = [2]*yaml.Node{key, value}
	}
	var fields [][2]*yaml.Node
	for key, value := range input.Fields(n) {
		from := sources[key.Value]
		fields = append(fields, [2]*yaml.Node{relocate(key, from[0]), relocate(value, from[1])})
	}
	slices.SortStableFunc(fields, func(a, b [2]*yaml.Node) int { return cmp.Compare(a[0].Line, b[0].Line) })
	for _, field := range fields {
		out.Content = append(out.Content, field[:]...)
	}
	return out
}
