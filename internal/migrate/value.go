package migrate

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/varve-net/varve/internal/x/input"
)

// plain converts a tree to what JSON would give, but keeps integers. Of two equal keys the later wins.
func plain(n *yaml.Node) any {
	switch n.Kind {
	case yaml.MappingNode:
		out := map[string]any{}
		for key, value := range input.Fields(n) {
			out[key.Value] = plain(value)
		}
		return out
	case yaml.SequenceNode:
		out := make([]any, len(n.Content))
		for i, item := range n.Content {
			out[i] = plain(item)
		}
		return out
	}
	var value any
	if !slices.Contains([]string{"!!bool", "!!int", "!!float", "!!null"}, n.ShortTag()) || n.Decode(&value) != nil {
		return n.Value
	}
	if _, err := json.Marshal(value); err != nil { // such as .inf
		return n.Value
	}
	return value
}

// at returns the node at a path of keys, or nil.
func at(n *yaml.Node, keys ...string) *yaml.Node {
	for _, key := range keys {
		n = input.Field(n, key)
	}
	return n
}

// textAt returns the scalar at a path of keys, or "".
func textAt(n *yaml.Node, keys ...string) string {
	n = at(n, keys...)
	if n == nil || n.ShortTag() == "!!null" {
		return ""
	}
	return n.Value
}

// text prints a value as Helm's --set would take it; lists and mappings as JSON.
func text(value any) string {
	switch value.(type) {
	case nil:
		return ""
	case []any, map[string]any:
		out, _ := json.Marshal(value) // plain makes nothing that JSON lacks
		return string(out)
	}
	return fmt.Sprint(value)
}

// booleans has the words of YAML 1.1, which Helm reads.
var booleans = map[string]bool{"true": true, "yes": true, "on": true, "false": false, "no": false, "off": false}

func isEmpty(value any) bool { return slices.Contains([]string{"", "[]", "{}"}, text(value)) }

// isOn reports whether a value asks for something.
func isOn(value any) bool {
	on, isBool := booleans[strings.ToLower(text(value))]
	if isBool {
		return on
	}
	return !isEmpty(value) && text(value) != "0"
}

// convert gives a value the type of another one, if it can. A ConfigMap has only strings.
func convert(value, like any) any {
	s, isString := value.(string)
	list, isList := value.([]any)
	switch like.(type) {
	case bool:
		if b, ok := booleans[strings.ToLower(s)]; ok {
			return b
		}
	case int:
		if n, err := strconv.Atoi(s[strings.LastIndex(s, ":")+1:]); err == nil { // also the port of an address
			return n
		}
	case string:
		if isList && len(list) == 1 {
			return text(list[0])
		}
	case []any:
		if isString {
			var items []any
			for item := range strings.FieldsSeq(strings.ReplaceAll(s, ",", " ")) {
				items = append(items, item)
			}
			return items
		}
	}
	return value
}

// merged returns what Helm makes of a value and a later one.
func merged(earlier, later any) any {
	x, ok1 := earlier.(map[string]any)
	y, ok2 := later.(map[string]any)
	if !ok1 || !ok2 {
		return later
	}
	out := maps.Clone(x)
	for key, value := range y {
		out[key] = merged(x[key], value)
	}
	return out
}
