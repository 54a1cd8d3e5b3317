package restore

import (
	"encoding/json"
	"fmt"

	"github.com/aymanbagabas/go-udiff"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/yamltext"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The code in manifest*.go writes rows of the state as YAML, and their changes as a unified diff.

// A form converts a row's message to a value for encoding/json. It returns nil if the row has no such form.
type form func(proto.Message) any

// forms has the most readable form first. Later ones show more: a manifest lacks the reason why a service has no
// address, for example.
var forms = []form{
	applied,
	func(m proto.Message) any { return fieldsOf(m.ProtoReflect(), false) },
	func(m proto.Message) any { return fieldsOf(m.ProtoReflect(), true) },
}

// applied returns an object as people apply it.
func applied(m proto.Message) any {
	switch m := m.(type) {
	case *eventpb.SnapshotPolicy:
		if text := json.RawMessage(policy.StoredManifest(m.Set)); json.Valid(text) { // an event may have any text there
			return text
		}
	case *eventpb.SnapshotService:
		return service.ToKubernetes(m.Set)
	case *eventpb.SnapshotEdge:
		return edgeObject(m.Set)
	}
	return nil
}

// write returns the YAML of a row, which is empty for nil. It returns false if the row has no such form.
func (f form) write(r *fsm.Row) (string, bool) {
	if r == nil {
		return "", true
	}
	value := f(r.Message())
	if value == nil {
		return "", false
	}
	return toYAML(value)
}

func toYAML(value any) (string, bool) {
	doc, err := json.Marshal(value)
	if err == nil {
		doc, err = yamltext.FromJSON(escapeForYAML(doc))
	}
	return string(doc), err == nil
}

// escapeForYAML escapes the characters that JSON may have in a string, but that a YAML parser refuses or takes for the
// end of a line.
func escapeForYAML(doc []byte) (out []byte) {
	for _, r := range string(doc) {
		isControl := r >= 0x7f && r <= 0x9f
		if isControl || r == 0xfffe || r == 0xffff {
			out = fmt.Appendf(out, `\u%04x`, r)
		} else {
			out = append(out, string(r)...)
		}
	}
	return out
}

// ManifestOf returns a row as YAML. A policy, service, pool, or object of L2 or BGP is a manifest.
func ManifestOf(r *fsm.Row) string {
	for _, f := range forms {
		if text, ok := f.write(r); ok {
			return text
		}
	}
	return ""
}

// Diff returns a unified diff of a row's YAML, in the most readable form that shows a difference. The labels name
// the two states.
func Diff(d fsm.Difference, wasLabel, isLabel string) string {
	for _, f := range forms {
		was, okWas := f.write(d.Was)
		is, okIs := f.write(d.Is)
		if okWas && okIs && was != is {
			return udiff.Unified(wasLabel, isLabel, was, is)
		}
	}
	return ""
}
