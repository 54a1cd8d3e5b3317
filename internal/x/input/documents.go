package input

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Document is one document of YAML, or one value in a stream of JSON.
type Document struct {
	Number int        // from 1; empty documents count
	Root   *yaml.Node // nil if the document is empty
	// Objects has the root, or the items if the root is a list of objects.
	Objects []Object
	// Warnings are about parts that have no effect, or that kubectl reads in another way.
	Warnings []*Error
}

// Documents yields the documents of YAML or JSON, in any encoding that [Text] knows. It has only one of them in
// memory at a time. An error is an [Error]; it is the last thing yielded, with a document that has only its number.
//
// A mapping may have a key twice. Whoever reads the mapping must refuse that, as [Decode] does.
func Documents(data []byte) iter.Seq2[Document, error] {
	return func(yield func(Document, error) bool) {
		next, err := parser(data)
		if err != nil {
			yield(Document{}, err)
			return
		}
		x := expander{anchors: map[*yaml.Node]extent{}}
		for number := 1; ; number++ {
			d := Document{Number: number}
			root, err := next()
			if errors.Is(err, io.EOF) {
				return
			}
			if err == nil {
				root, _, err = x.expand(root, 0)
			}
			if err == nil && !isNull(root) {
				d.Root, d.Warnings, x.warnings = root, x.warnings, nil
				err = d.collectRoot()
			}
			if err != nil {
				yield(Document{Number: number}, err)
				return
			}
			if !yield(d, nil) {
				return
			}
		}
	}
}

// Settings returns the first document that is not empty, or nil. If more follows, unread is a warning that the
// caller should show. An error is an [Error].
func Settings(data []byte) (root *yaml.Node, unread *Error, err error) {
	for d, err := range Documents(data) {
		switch {
		case err == nil && d.Root == nil:
		case root != nil:
			unread = &Error{Problem: "only the first document is read", Remedy: "remove the line --- that ends it"}
			if d.Root != nil {
				unread.Line = d.Root.Line
			}
			return root, unread, nil
		case err != nil:
			return nil, nil, err
		default:
			root = d.Root
		}
	}
	return root, nil, nil
}

// parser returns a function that returns the root of the next document, and at the end io.EOF.
func parser(data []byte) (func() (*yaml.Node, error), error) {
	if len(data) > MaxBytes {
		return nil, tooLarge(MaxBytes)
	}
	text, err := Text(data)
	if err != nil {
		return nil, err
	}
	if isJSON(text) {
		return newJSONParser(text).next, nil
	}
	if err := countEntries(text, 1); err != nil {
		return nil, err
	}
	text, rewritten := rewriteSlashes(text)
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	return func() (*yaml.Node, error) {
		var doc yaml.Node
		if err := decoder.Decode(&doc); errors.Is(err, io.EOF) {
			return nil, err
		} else if err != nil {
			return nil, syntaxError(err, text)
		}
		if rewritten {
			restoreSlashes(&doc)
		}
		return doc.Content[0], nil
	}, nil
}

// countEntries checks [MaxEntries] for each document in a text that begins at the given line.
func countEntries(text []byte, line int) error {
	entries := 0
	for i, c := range text {
		switch c {
		case ',', '[', '{':
			entries++
		case ':', '-', '?':
			if i+1 < len(text) && (isSpace(rune(text[i+1])) || text[i+1] >= 0x80) { // YAML also has line breaks beyond ASCII
				entries++
			}
		case '\n':
			line++
			if rest, ok := bytes.CutPrefix(text[i+1:], []byte("---")); ok && len(rest) > 0 && isSpace(rune(rest[0])) {
				entries = 0
			}
		}
		if entries > MaxEntries {
			return &Error{Line: line, Problem: fmt.Sprintf("a document with over %d entries", MaxEntries), Remedy: "split the document"}
		}
	}
	return nil
}

// YAML 1.2 has JSON's escape \/, but the library does not. So the library gets the same character in another
// escape. Outside of double quotes there are no escapes, and the original text is restored.
const escapedSlash, longSlash = `\/`, `\U0000002F`

// maxSlashes keeps the longer escapes from multiplying the size of the text.
const maxSlashes = 1 << 20

func rewriteSlashes(text []byte) (_ []byte, rewritten bool) {
	if n := bytes.Count(text, []byte(escapedSlash)); n == 0 || n > maxSlashes || bytes.Contains(text, []byte(longSlash)) {
		return text, false
	}
	return []byte(strings.NewReplacer(`\\`, `\\`, escapedSlash, longSlash).Replace(string(text))), true
}

func restoreSlashes(n *yaml.Node) {
	if n.Style&yaml.DoubleQuotedStyle == 0 {
		n.Value = strings.ReplaceAll(n.Value, longSlash, escapedSlash)
	}
	for _, c := range n.Content {
		restoreSlashes(c)
	}
}

// slips are what copying and templates leave in a line, with the remedies.
var slips = []struct {
	line   *regexp.Regexp
	remedy string
}{
	{regexp.MustCompile(`^ *\t`), "indent with spaces, not with tabs"},
	{regexp.MustCompile(`\x{a0}`), "replace the no-break spaces (U+00A0) by spaces"},
	{regexp.MustCompile("^```"), "remove the lines of Markdown"},
	{regexp.MustCompile(`\{\{`), "if this is a template, give its output"},
}

// syntaxError converts a message such as "yaml: line 7: did not find ...", and looks for the cause in the text.
func syntaxError(err error, text []byte) *Error {
	e := lineError(strings.TrimPrefix(err.Error(), "yaml: "))
	e.Problem = "not YAML: " + e.Problem
	number := 0
	for line := range bytes.Lines(text) {
		number++
		if number > e.Line+1 { // the library's number may be that of a neighbour
			break
		}
		for _, slip := range slips {
			if number >= e.Line-1 && slip.line.Match(line[:min(len(line), 200)]) {
				e.Remedy = slip.remedy
			}
		}
	}
	return e
}

// lineError converts a message of the library, which may begin with "line 7: ".
func lineError(message string) *Error {
	if rest, ok := strings.CutPrefix(message, "line "); ok {
		number, problem, _ := strings.Cut(rest, ": ")
		if line, err := strconv.Atoi(number); err == nil {
			return &Error{Line: line, Problem: problem}
		}
	}
	return &Error{Problem: message}
}

// Field returns the value of a key in a mapping. It returns nil if n is nil, is no mapping, or lacks the key.
func Field(n *yaml.Node, key string) *yaml.Node {
	for k, v := range Fields(n) {
		if k.Value == key {
			return v
		}
	}
	return nil
}

// Fields yields the keys and values of a mapping, and nothing if n is nil or no mapping. kyaml can do that too, but pure
// packages import this one, and kyaml would bring files and OpenAPI with it.
func Fields(n *yaml.Node) iter.Seq2[*yaml.Node, *yaml.Node] {
	return func(yield func(key, value *yaml.Node) bool) {
		if n == nil || n.Kind != yaml.MappingNode {
			return
		}
		for i := 0; i+1 < len(n.Content); i += 2 {
			if !yield(n.Content[i], n.Content[i+1]) {
				return
			}
		}
	}
}

// scalar returns the text of a scalar, and "" for null and all else.
func scalar(n *yaml.Node) string {
	if isNull(n) {
		return ""
	}
	return n.Value
}

func isNull(n *yaml.Node) bool { return n == nil || n.ShortTag() == "!!null" }

func stringNode(value string, line int) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.DoubleQuotedStyle, Value: value, Line: line}
}
