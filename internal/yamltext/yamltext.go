// Package yamltext converts JSON to readable YAML, and finds the lines of a field in a YAML text.
package yamltext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// FromJSON converts JSON to YAML. It keeps the order of keys and the digits of numbers. doc may also be YAML, since a
// program can append a policy with any text as its manifest.
func FromJSON(doc []byte) (_ []byte, err error) {
	node := new(yaml.Node)
	if json.Valid(doc) { // YAML's parser does not accept all characters of JSON
		tokens := json.NewDecoder(bytes.NewReader(doc))
		tokens.UseNumber()
		node, err = readNode(tokens)
	} else {
		err = yaml.Unmarshal(doc, node)
	}
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	enc := yaml.NewEncoder(&out)
	enc.SetIndent(2)
	if err := enc.Encode(node); err != nil {
		return nil, err
	}
	return out.Bytes(), enc.Close()
}

// readNode reads one value.
func readNode(tokens *json.Decoder) (*yaml.Node, error) {
	token, err := tokens.Token()
	if err != nil {
		return nil, err
	}
	switch t := token.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null"}, nil
	case string:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: t, Style: styleOf(t)}, nil
	case json.Delim:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		if t == '{' {
			n.Kind = yaml.MappingNode
		}
		for tokens.More() {
			child, err := readNode(tokens)
			if err != nil {
				return nil, err
			}
			n.Content = append(n.Content, child)
		}
		_, err := tokens.Token() // the closing bracket
		return n, err
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token)}, nil
}

// notText matches what the encoder leaves without quotes, although kubectl and other parsers of YAML 1.1 take it for a
// boolean, a merge key or a number of base 60.
var notText = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|<<|[-+]?[1-9][\d_]*(:[0-5]?\d)+(\.[\d_]*)?)$`)

func styleOf(text string) yaml.Style {
	first, _ := utf8.DecodeRuneInString(text)
	switch lines := strings.Contains(text, "\n"); {
	case lines && !unicode.IsSpace(first): // the encoder indents other blocks wrongly
		return yaml.LiteralStyle
	case lines || notText.MatchString(text):
		return yaml.DoubleQuotedStyle
	}
	return 0
}

// Lines returns the first and the last line (counted from 1) of the value at a path such as "spec",
// "ingress", "0". It returns 0 if there is no value.
func Lines(text []byte, path ...string) (first, last int) {
	var doc yaml.Node
	if yaml.Unmarshal(text, &doc) != nil || len(doc.Content) == 0 {
		return 0, 0
	}
	at := doc.Content[0]
	first = at.Line
	for _, step := range path {
		key, value := child(at, step)
		if value == nil {
			return 0, 0
		}
		at, first = value, key.Line
	}
	return first, lastLine(at)
}

// child returns the value for one step of a path. key is the node where it begins: its key, or in a list the
// value itself.
func child(n *yaml.Node, step string) (key, value *yaml.Node) {
	if n.Kind == yaml.SequenceNode {
		if i, err := strconv.Atoi(step); err == nil && 0 <= i && i < len(n.Content) {
			return n.Content[i], n.Content[i]
		}
		return nil, nil
	}
	for i := 0; i+1 < len(n.Content); i += 2 {
		if n.Content[i].Value == step {
			return n.Content[i], n.Content[i+1]
		}
	}
	return nil, nil
}

func lastLine(n *yaml.Node) int {
	last := n.Line
	if n.Style == yaml.LiteralStyle {
		last += strings.Count(strings.TrimRight(n.Value, "\n"), "\n") + 1
	}
	for _, c := range n.Content {
		last = max(last, lastLine(c))
	}
	return last
}
