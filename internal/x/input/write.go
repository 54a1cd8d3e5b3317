package input

import (
	"bytes"
	"fmt"
	"math"
	"regexp"
	"strconv"

	"go.yaml.in/yaml/v3"
)

// Write returns the text of documents. Values stay on their lines, so that messages still point into the user's file.
func Write(roots []*yaml.Node) []byte {
	w := flowWriter{line: 1}
	for i, root := range roots {
		if i > 0 {
			w.WriteString("\n")
			w.line++
		}
		w.WriteString("--- ")
		w.node(root)
	}
	return w.Bytes()
}

// OneLine returns a tree as one line of YAML.
func OneLine(root *yaml.Node) []byte {
	w := flowWriter{line: math.MaxInt}
	w.node(root)
	return w.Bytes()
}

// flowWriter writes trees in YAML's flow style, in which a line may end after any value.
type flowWriter struct {
	bytes.Buffer
	line int
}

// word matches strings that need no quotes. Such a string keeps its style, since "yes" and yes differ for Kubernetes.
var word = regexp.MustCompile(`^[A-Za-z]+$`)

func (w *flowWriter) node(n *yaml.Node) {
	for ; w.line < n.Line; w.line++ {
		w.WriteString("\n ")
	}
	switch n.Kind {
	case yaml.MappingNode:
		w.WriteByte('{')
		for key, value := range Fields(n) {
			w.node(key)
			w.WriteString(": ")
			w.node(value)
			w.WriteByte(',')
		}
		w.WriteByte('}')
	case yaml.SequenceNode:
		w.WriteByte('[')
		for _, item := range n.Content {
			w.node(item)
			w.WriteByte(',')
		}
		w.WriteByte(']')
	default:
		w.scalar(n)
	}
}

func (w *flowWriter) scalar(n *yaml.Node) {
	switch tag := n.ShortTag(); {
	case n.Style == 0 && word.MatchString(n.Value):
		w.WriteString(n.Value)
	case tag == "!!str":
		w.WriteString(strconv.Quote(n.Value)) // YAML has all of Go's escapes
	default:
		fmt.Fprintf(w, "%s %q", tag, n.Value)
	}
}
