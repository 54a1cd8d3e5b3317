package input

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"go.yaml.in/yaml/v3"
)

const whiteSpace = " \t\r\n"

// isJSON reports whether a text begins with an object or array of JSON, after which another one or nothing follows.
// YAML's parser cannot read such streams, nor all of JSON's escapes.
func isJSON(text []byte) bool {
	opens := func(b []byte) bool { return len(b) > 0 && (b[0] == '{' || b[0] == '[') }
	if !opens(bytes.TrimLeft(text, whiteSpace)) {
		return false
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if d.Decode(new(json.RawMessage)) != nil {
		return false
	}
	rest := bytes.TrimLeft(text[d.InputOffset():], whiteSpace)
	return len(rest) == 0 || opens(rest)
}

// jsonParser converts a stream of JSON values to the trees that YAML's parser would give.
type jsonParser struct {
	text   []byte
	values *json.Decoder
	offset int // in text
	line   int // of offset
}

func newJSONParser(text []byte) *jsonParser {
	return &jsonParser{text: text, values: json.NewDecoder(bytes.NewReader(text)), line: 1}
}

// lineAt returns the line of an offset. Offsets must not decrease from call to call.
func (p *jsonParser) lineAt(offset int64) int {
	end := min(max(int(offset), p.offset), len(p.text))
	p.line += bytes.Count(p.text[p.offset:end], []byte("\n"))
	p.offset = end
	return p.line
}

func (p *jsonParser) next() (*yaml.Node, error) {
	var raw json.RawMessage
	if err := p.values.Decode(&raw); errors.Is(err, io.EOF) {
		return nil, err
	} else if err != nil {
		rest := bytes.TrimLeft(p.text[p.values.InputOffset():], whiteSpace)
		return nil, &Error{
			Line:    p.lineAt(int64(len(p.text) - len(rest))),
			Problem: fmt.Sprintf("the value that begins here is not JSON: %v", err),
		}
	}
	start := p.values.InputOffset() - int64(len(raw))
	if err := countEntries(raw, p.lineAt(start)); err != nil {
		return nil, err
	}
	tokens := json.NewDecoder(bytes.NewReader(raw))
	tokens.UseNumber()
	return p.node(tokens, start)
}

// node reads one value. The tokens begin at the offset start of the text.
func (p *jsonParser) node(tokens *json.Decoder, start int64) (*yaml.Node, error) {
	token, err := tokens.Token()
	if err != nil {
		return nil, &Error{Line: p.line, Problem: fmt.Sprintf("not JSON: %v", err)}
	}
	line := p.lineAt(start + tokens.InputOffset())
	switch t := token.(type) {
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Value: "null", Line: line}, nil
	case string:
		return stringNode(t, line), nil
	case json.Delim:
		n := &yaml.Node{Kind: yaml.SequenceNode, Line: line}
		if t == '{' {
			n.Kind = yaml.MappingNode
		}
		for tokens.More() {
			child, err := p.node(tokens, start)
			if err != nil {
				return nil, err
			}
			n.Content = append(n.Content, child)
		}
		_, _ = tokens.Token() // the closing bracket, which next has seen
		return n, nil
	}
	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(token), Line: line}, nil
}
