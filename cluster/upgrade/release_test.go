package upgrade_test

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/cluster/upgrade"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testproto"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// names is a set of fields and values of enums, such as "NodeLeft.name" and "Tier.TIER_ADMIN".
type names map[string]bool

const protoPackage = "varve.event.v1."

// namesOf returns what a release knows of events and snapshots.
func namesOf(t *testing.T, release string) names {
	t.Helper()
	known := names{}
	for name := range testproto.ReleaseFields(t, release) {
		known[strings.TrimPrefix(name, protoPackage)] = true
	}
	return known
}

// add adds all that a message uses.
func (used names) add(m log.Message) {
	var field protoreflect.FieldDescriptor
	_ = protorange.Range(m.ProtoReflect(), func(p protopath.Values) error {
		last := p.Index(-1)
		if last.Step.Kind() == protopath.FieldAccessStep {
			field = last.Step.FieldDescriptor()
			used[strings.TrimPrefix(string(field.FullName()), protoPackage)] = true
		}
		number, ok := last.Value.Interface().(protoreflect.EnumNumber)
		if ok {
			name := field.Enum().FullName().Append(field.Enum().Values().ByNumber(number).Name())
			used[strings.TrimPrefix(string(name), protoPackage)] = true
		}
		return nil
	})
}

// keepOnly clears the other fields of a message.
func (used names) keepOnly(m log.Message) {
	for field := range m.ProtoReflect().Range {
		if !used[strings.TrimPrefix(string(field.FullName()), protoPackage)] {
			m.ProtoReflect().Clear(field)
		}
	}
}

// addSnapshot adds all that the snapshot of a view uses. fsm/snapshot.go describes the file.
func (used names) addSnapshot(t *testing.T, view fsm.View) {
	t.Helper()
	var file bytes.Buffer
	if err := view.WriteSnapshot(&file); err != nil {
		t.Fatal(err)
	}
	const magicSize, checksumSize = 8, 4
	file.Next(magicSize)
	for m := log.Message(new(eventpb.SnapshotHeader)); ; m = new(eventpb.SnapshotRecord) {
		size, _ := binary.ReadUvarint(&file)
		if size == 0 {
			return
		}
		file.Next(checksumSize)
		if err := log.UnmarshalMessage(file.Next(int(size)), m); err != nil {
			t.Fatal(err)
		}
		used.add(m)
	}
}

// A release has created a cluster. Today's version offers it events of every kind, but does not finish the upgrade.
func TestAnUnfinishedUpgradeWritesOnlyWhatTheReleaseReads(t *testing.T) {
	for _, release := range testbin.RollbackReleases() {
		t.Run(release, func(t *testing.T) { wantReadableFor(t, release) })
	}
}

func wantReadableFor(t *testing.T, release string) {
	known := namesOf(t, release)
	history, err := genhistory.EveryKind(1, 1000)
	if err != nil {
		t.Fatal(err)
	}
	state := fsm.New(history.Views[0].Cluster())
	used := names{}
	for i, r := range history.Records {
		e, err := log.Unmarshal(r.Event)
		if err != nil {
			t.Fatal(err)
		}
		if i == 0 {
			first := e.GetNodeJoined()
			first.Vocabulary = slices.DeleteFunc(upgrade.Vocabulary(), func(field string) bool { return !known[field] })
			first.Corrections, first.Settings = nil, nil
		}
		if enabled := e.GetCorrectionsEnabled(); enabled != nil && upgrade.Admit(state.View(), e) != nil {
			known.keepOnly(enabled.Corrections) // the release's own corrections need not wait
		}
		if e.GetUpgradeFinished() != nil || upgrade.Admit(state.View(), e) != nil {
			e.Payload = &eventpb.Event_Note{Note: &eventpb.Note{}} // it takes the revision, to which later events may refer
		}
		used.add(e)
		encoded, err := log.Marshal(e)
		if err == nil {
			_, _, err = state.Apply(encoded)
		}
		if err != nil {
			t.Fatal(err)
		}
		if i%25 == 0 {
			used.addSnapshot(t, state.View())
		}
	}
	for name := range used {
		if !known[name] {
			t.Errorf("%s cannot read %s. A new value of an enum, or a new field of snapshots, may only follow from a new field "+
				"of events or from a new correction; see \"Changing what is stored\" in CONTRIBUTING.md", release, name)
		}
	}
	for _, kind := range log.Kinds() {
		name := "Event." + strings.ReplaceAll(kind.String(), "-", "_")
		if known[name] && !used[name] && kind != log.KindUpgradeFinished {
			t.Errorf("no %s was admitted", kind)
		}
	}
	if !used["SnapshotRecord.endpoint"] || !used["Role.ROLE_ADMIN"] {
		t.Error("the test has seen no snapshot or no enum")
	}
}

// A field that somebody adds to 560ccace.txt would not wait for the finish.
func TestVocabularyHasAllThatTheBaseReleaseLacks(t *testing.T) {
	known := namesOf(t, "560ccace")
	messages := eventpb.File_log_eventpb_event_proto.Messages()
	for i := range messages.Len() {
		fields := messages.Get(i).Fields()
		for k := range fields.Len() {
			name := strings.TrimPrefix(string(fields.Get(k).FullName()), protoPackage)
			if known[name] == slices.Contains(upgrade.Vocabulary(), name) {
				t.Errorf("%s: 560ccace.txt differs from that release", name)
			}
		}
		nested := messages.Get(i).Messages()
		for k := range nested.Len() {
			if !nested.Get(k).IsMapEntry() {
				t.Errorf("%s: a vocabulary has no nested messages; move it to the top level", nested.Get(k).FullName())
			}
		}
	}
}
