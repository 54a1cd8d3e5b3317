package upgrade

import (
	_ "embed"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// baseRelease is the last release that does not record its vocabulary in the log. All that it offers needs no finish.
const baseRelease = "560ccace"

// baseText is the vocabulary of baseRelease. It never changes.
//
//go:embed 560ccace.txt
var baseText string

// alsoNew has fields of baseRelease that this build treats as new, with commas between them. Only
// internal/testkit/testbin sets it, with the linker, to simulate a later release.
var alsoNew string

// newFields returns the fields that this version reads, and baseRelease does not.
var newFields = sync.OnceValue(func() []protoreflect.FieldDescriptor {
	base, err := log.ParseVocabulary(baseText)
	if err != nil {
		panic(err) // it is a constant
	}
	return fieldsBeyond(base)
})

func fieldsBeyond(base log.Vocabulary) (fields []protoreflect.FieldDescriptor) {
	simulated := strings.Split(alsoNew, ",")
	messages := eventpb.File_log_eventpb_event_proto.Messages()
	for i := range messages.Len() {
		message := messages.Get(i)
		name := string(message.Name())
		for _, number := range log.CurrentVocabulary()[name] {
			field := message.Fields().ByNumber(number)
			if !slices.Contains(base[name], number) || slices.Contains(simulated, nameOf(field)) {
				fields = append(fields, field)
			}
		}
	}
	return fields
}

// Vocabulary returns what this version records in the log when it finishes an upgrade, or creates a cluster.
func Vocabulary() (names []string) {
	for _, field := range newFields() {
		names = append(names, nameOf(field))
	}
	slices.Sort(names)
	return names
}

func messageOf(field protoreflect.FieldDescriptor) string { return string(field.Parent().Name()) }

// nameOf returns a name such as "NodeJoined.zone".
func nameOf(field protoreflect.FieldDescriptor) string {
	return messageOf(field) + "." + string(field.Name())
}
