package member

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Whichever field is the last that a leader knows, the first description that it can read has all fields up to that.
func TestDescriptionKeepsWhatTheLeaderKnows(t *testing.T) {
	t.Parallel()
	const message = "NodeJoined"
	address := [][]byte{{192, 0, 2, 1}}
	whole := &eventpb.NodeJoined{
		Name: "n1", Zone: "a", TunnelAddresses: address, Labels: map[string]string{"a": "b"}, Native: true, LocalAddresses: address,
	}
	fields := log.CurrentVocabulary()[message]
	for known := len(log.FirstVocabulary()[message]); known <= len(fields); known++ {
		leader := log.Vocabulary{message: fields[:known]}
		want, sent := proto.CloneOf(whole), proto.CloneOf(whole)
		leader.Trim(want)
		for range fields {
			sent.ProtoReflect().Range(func(f protoreflect.FieldDescriptor, _ protoreflect.Value) bool {
				if slices.Contains(leader[message], f.Number()) {
					return true
				}
				trimNewest(sent)
				return false
			})
		}
		if !proto.Equal(sent, want) {
			t.Errorf("a leader with %d fields gets %v, want %v", known, sent, want)
		}
	}
}
