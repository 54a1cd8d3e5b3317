// Package yamltext converts JSON to readable YAML, and finds the lines of a field in a YAML text.
package yamltext

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
	kyaml "sigs.k8s.io/kustomize/kyaml/yaml"
)

// FromJSON converts JSON to YAML. It keeps the order of keys and the digits of numbers. doc may also be YAML, since a
// program can append a policy with any text as its manifest.
//
// The converters of sigs.k8s.io/yaml and of kyaml go through a Go map, and so lose the order of keys.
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
	doc, err := kyaml.Parse(string(text))
	if err != nil {
		return 0, 0
	}
	value, err := doc.Pipe(kyaml.Lookup(path...))
	if err != nil || value == nil {
		return 0, 0
	}
	first = value.YNode().Line
	if end := len(path) - 1; end >= 0 {
		parent, _ := doc.Pipe(kyaml.Lookup(path[:end]...)) // it has the value
		if field := parent.Field(path[end]); field != nil {
			first = field.Key.YNode().Line
		}
	}
	return first, lastLine(value.YNode())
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
