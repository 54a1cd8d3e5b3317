package policy

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Limits for the input of Parse.
const (
	maxTreeValues = maxManifest / 2 // of one policy; as JSON, each value takes at least two bytes
	maxKey        = 512             // bytes; YAML allows at most 1024 for some keys
)

type valueKind uint8

const (
	kindNull valueKind = iota
	kindBool
	kindInt
	kindFloat
	kindString
	kindList
	kindMap
)

func (k valueKind) String() string {
	return [...]string{"null", "a boolean", "a number", "a number", "a string", "a list", "a mapping"}[k]
}

// value is a YAML or JSON value. Its aliases are expanded, and it knows its line.
type value struct {
	kind   valueKind
	line   int
	text   string // of a scalar: a string as it is, others as in JSON
	plain  bool   // a scalar without quotes
	items  []*value
	fields []field
}

type field struct {
	key  string
	line int
	val  *value
}

// errTooLarge ends the reading of a policy.
var errTooLarge = errors.New("too large")

// treeBuilder converts YAML nodes, and checks these limits.
type treeBuilder struct {
	w          *walker
	valuesLeft int
}

func (t *treeBuilder) value(n *yaml.Node, at *pathNode) (*value, error) {
	t.valuesLeft--
	if t.valuesLeft < 0 {
		t.w.invalid(n.Line, at.path(), fmt.Sprintf("over %d bytes as JSON", maxManifest), "split the policy")
		return nil, errTooLarge
	}
	switch n.Kind {
	case yaml.SequenceNode:
		v := &value{kind: kindList, line: n.Line}
		for i, c := range n.Content {
			item, err := t.value(c, &pathNode{parent: at, index: i})
			if err != nil {
				return nil, err
			}
			v.items = append(v.items, item)
		}
		return v, nil
	case yaml.MappingNode:
		return t.mapping(n, at)
	case yaml.ScalarNode:
		return t.scalar(n, at), nil
	}
	return &value{line: n.Line}, nil
}

func (t *treeBuilder) mapping(n *yaml.Node, at *pathNode) (*value, error) {
	v := &value{kind: kindMap, line: n.Line}
	seen := make(map[string]int, len(n.Content)/2)
	for i := 0; i+1 < len(n.Content); i += 2 {
		k := n.Content[i]
		switch {
		case k.Kind != yaml.ScalarNode:
			t.w.invalid(k.Line, at.path(), "the key must be a string", "")
			continue
		case len(k.Value) > maxKey:
			t.w.invalid(k.Line, at.path(), fmt.Sprintf("a key of over %d bytes", maxKey), "")
			continue
		}
		sub := &pathNode{parent: at, key: k.Value}
		if first, ok := seen[k.Value]; ok {
			t.w.invalid(k.Line, sub.path(), fmt.Sprintf("the key is given twice, first on line %d", first), "remove one")
			continue
		}
		seen[k.Value] = k.Line
		val, err := t.value(n.Content[i+1], sub)
		if err != nil {
			return nil, err
		}
		v.fields = append(v.fields, field{k.Value, k.Line, val})
	}
	return v, nil
}

func (t *treeBuilder) scalar(n *yaml.Node, at *pathNode) *value {
	v := &value{kind: kindString, line: n.Line, text: n.Value}
	v.plain = n.Style&(yaml.DoubleQuotedStyle|yaml.SingleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) == 0
	ok := true
	switch tag := n.ShortTag(); tag {
	case "!!str", "!!timestamp":
	case "!!null":
		v.kind, v.text = kindNull, "null"
	case "!!bool":
		v.kind, v.text = kindBool, strings.ToLower(n.Value)
		ok = v.text == "true" || v.text == "false"
	case "!!int":
		v.kind = kindInt
		v.text, ok = canonicalInt(n.Value)
		if digits := strings.TrimLeft(n.Value, "+-"); len(digits) > 1 && digits[0] == '0' && digits[1] >= '0' && digits[1] <= '9' {
			t.w.invalid(n.Line, at.path(), n.Value+" has a leading zero and may be read as octal", "remove it, or put it in quotes")
		}
	case "!!float":
		v.kind = kindFloat
		v.text, ok = canonicalFloat(n.Value)
	default:
		t.w.unsupported(n.Line, at.path(), fmt.Sprintf("the YAML tag %s is not supported", tag), "write a plain string, number or boolean")
		return &value{line: n.Line}
	}
	if !ok {
		t.w.invalid(n.Line, at.path(), fmt.Sprintf("%q is not %s", n.Value, v.kind), "")
		return &value{line: n.Line}
	}
	return v
}

func canonicalInt(s string) (string, bool) {
	s = strings.TrimPrefix(strings.ReplaceAll(s, "_", ""), "+")
	if i, err := strconv.ParseInt(s, 0, 64); err == nil {
		return strconv.FormatInt(i, 10), true
	}
	if u, err := strconv.ParseUint(s, 0, 64); err == nil {
		return strconv.FormatUint(u, 10), true
	}
	return "", false
}

func canonicalFloat(s string) (string, bool) {
	f, err := strconv.ParseFloat(strings.ReplaceAll(s, "_", ""), 64)
	if err != nil || math.IsInf(f, 0) || math.IsNaN(f) {
		return "", false
	}
	if f == 0 {
		return "0", true
	}
	return strconv.FormatFloat(f, 'g', -1, 64), true
}

// pathNode is the path of a value in the input. It becomes a string only if there is a problem: after expanding aliases,
// an input can have many more places than bytes.
type pathNode struct {
	parent *pathNode
	key    string // "": the value is an item of a list, at index
	index  int
}

func (p *pathNode) path() string {
	switch {
	case p == nil:
		return ""
	case p.key != "":
		return fieldPath(p.parent.path(), p.key)
	}
	return indexPath(p.parent.path(), p.index)
}

func fieldPath(path, key string) string {
	if path == "" {
		return key
	}
	return path + "." + key
}

func indexPath(path string, i int) string { return path + "[" + strconv.Itoa(i) + "]" }
