package log

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log/eventpb"
)

// Vocabulary has the fields of events that a version can read: for each message the numbers
// of its fields. A node stops at an event with any other field (ErrUpgradeNeeded). So while
// nodes are upgraded one after the other, the leader accepts only events that every node
// can read.
type Vocabulary map[string][]protoreflect.FieldNumber

// CurrentVocabulary is the Vocabulary of this version.
var CurrentVocabulary = sync.OnceValue(func() Vocabulary {
	v := Vocabulary{}
	messages := eventpb.File_log_eventpb_event_proto.Messages()
	for i := range messages.Len() {
		m := messages.Get(i)
		numbers := []protoreflect.FieldNumber{}
		for f := range m.Fields().Len() {
			if f := m.Fields().Get(f); canRead(f) {
				numbers = append(numbers, f.Number())
			}
		}
		slices.Sort(numbers)
		v[string(m.Name())] = numbers
	}
	return v
})

// FirstVocabulary is the Vocabulary of a node that does not say what it can read.
var FirstVocabulary = sync.OnceValue(func() Vocabulary {
	v, err := ParseVocabulary(firstVocabulary)
	if err != nil {
		panic(err) // it is a constant
	}
	return v
})

// String has one line for each message, with its field numbers: "NodeLeft 1", "NodeUpdated
// 1-5".
func (v Vocabulary) String() string {
	var lines []string
	for name, numbers := range v {
		line := name
		for i := 0; i < len(numbers); {
			first := i
			for i++; i < len(numbers) && numbers[i] == numbers[i-1]+1; i++ {
			}
			line += " " + strconv.Itoa(int(numbers[first]))
			if i-1 > first {
				line += "-" + strconv.Itoa(int(numbers[i-1]))
			}
		}
		lines = append(lines, line)
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// ID is a short hash of the Vocabulary.
func (v Vocabulary) ID() string {
	sum := sha256.Sum256([]byte(v.String()))
	return hex.EncodeToString(sum[:8])
}

// maxFieldNumber limits the field numbers that ParseVocabulary accepts.
const maxFieldNumber = 1 << 12

// maxFields limits the fields of all messages together. A range takes a few bytes of text, but can take 16 KiB of memory.
const maxFields = 1 << 16

// ParseVocabulary reads what String wrote.
func ParseVocabulary(text string) (Vocabulary, error) {
	v, fields := Vocabulary{}, 0
	for line := range strings.Lines(text) {
		words := strings.Fields(line)
		if len(words) == 0 {
			continue
		}
		numbers := []protoreflect.FieldNumber{}
		for _, w := range words[1:] {
			from, to, _ := strings.Cut(w, "-")
			first, err := strconv.Atoi(from)
			last := first
			if err == nil && to != "" {
				last, err = strconv.Atoi(to)
			}
			if err != nil || first < 1 || last < first || last > maxFieldNumber {
				return nil, fmt.Errorf("vocabulary: message %s: %q is no field number", words[0], w)
			}
			if fields += last - first + 1; fields > maxFields {
				return nil, fmt.Errorf("vocabulary: more than %d fields", maxFields)
			}
			for n := first; n <= last; n++ {
				numbers = append(numbers, protoreflect.FieldNumber(n))
			}
		}
		v[words[0]] = numbers
	}
	return v, nil
}

// FirstUnknown returns the first field of an event that the Vocabulary does not have, such as
// "NodeJoined.zone"; "" if it has all.
func (v Vocabulary) FirstUnknown(e *eventpb.Event) string {
	// A version without tiers can read the number of their kinds, but would apply an event about one differently.
	const tierField = 12
	ref := cmp.Or(e.GetPolicySet().GetRef(), e.GetPolicyDeleted().GetRef())
	if ref.GetKind() >= eventpb.PolicyKind_CLUSTER_NETWORK_POLICY && !slices.Contains(v["PolicySpec"], tierField) {
		return "PolicySpec.tier"
	}
	return v.findUnknown(e.ProtoReflect(), false)
}

// Trim removes from a message all fields that the Vocabulary does not have.
func (v Vocabulary) Trim(m Message) { v.findUnknown(m.ProtoReflect(), true) }

// findUnknown returns the first field that the Vocabulary does not have. With remove, it
// clears all such fields instead.
func (v Vocabulary) findUnknown(m protoreflect.Message, remove bool) string {
	d := m.Descriptor()
	known, fields := v[string(d.Name())], d.Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		if !m.Has(f) {
			continue
		}
		if _, ok := slices.BinarySearch(known, f.Number()); !ok {
			if !remove {
				return string(d.Name()) + "." + string(f.Name())
			}
			m.Clear(f)
			continue
		}
		if f.Message() == nil || f.IsMap() { // values of the log's maps are never messages
			continue
		}
		if !f.IsList() {
			if unknown := v.findUnknown(m.Get(f).Message(), remove); unknown != "" {
				return unknown
			}
			continue
		}
		for list, k := m.Get(f).List(), 0; k < list.Len(); k++ {
			if unknown := v.findUnknown(list.Get(k).Message(), remove); unknown != "" {
				return unknown
			}
		}
	}
	return ""
}
