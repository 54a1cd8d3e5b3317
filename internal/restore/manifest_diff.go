package restore

import (
	"github.com/aymanbagabas/go-udiff"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/log/eventpb"
)

// DiffObject returns a unified diff of two values of an object: of their manifests if these differ, and else of their
// fields. nil means that the object does not exist.
func DiffObject(name string, was, is *eventpb.Object) string {
	before, after := OfObject(was), OfObject(is)
	noManifestBefore, noManifestAfter := was != nil && before == "", is != nil && after == ""
	if before == after || noManifestBefore || noManifestAfter {
		return DiffFields(name, was, is)
	}
	return udiff.Unified(name, name, before, after)
}

// DiffFields returns a unified diff of the YAML of two messages. A nil pointer has no lines.
func DiffFields(name string, was, is proto.Message) string {
	lines := func(m proto.Message) string {
		fields := fieldsOf(m.ProtoReflect(), false)
		if len(fields) == 0 {
			return ""
		}
		text, _ := toYAML(fields) // fields are only texts and numbers
		return text
	}
	return udiff.Unified(name, name, lines(was), lines(is))
}
