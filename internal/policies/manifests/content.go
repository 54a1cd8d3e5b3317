package manifests

import (
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/gitops"
	"github.com/varve-net/varve/internal/x/input"
)

// content returns a text of an object without its metadata and status. Style and the order of keys do not change it;
// with unordered, neither does the order of lists.
func content(object *yaml.Node, unordered bool) string {
	var parts []string
	for key, value := range input.Fields(object) {
		if key.Value != "metadata" && key.Value != "status" {
			parts = append(parts, key.Value+":"+gitops.Canonical(value, unordered))
		}
	}
	slices.Sort(parts)
	return strings.Join(parts, ",")
}

func labelsOf(object *yaml.Node) (map[string]string, error) {
	return stringMap(input.Field(input.Field(object, "metadata"), "labels"))
}

// stringMap never returns a nil map.
func stringMap(n *yaml.Node) (map[string]string, error) {
	var m map[string]string
	err := decode(n, &m)
	if m == nil {
		m = map[string]string{}
	}
	return m, err
}

// decode fills a value from a node, which may be nil.
func decode(n *yaml.Node, to any) error {
	if problems := input.Decode(n, to); len(problems) > 0 {
		if problems[0].Line == 0 {
			problems[0].Line = n.Line
		}
		return problems[0]
	}
	return nil
}

func mentions(n *yaml.Node, word string) bool {
	return strings.Contains(n.Value, word) || slices.ContainsFunc(n.Content, func(child *yaml.Node) bool { return mentions(child, word) })
}
