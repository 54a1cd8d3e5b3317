package bugtool

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// The code in mask*.go takes the values of HTTP rules out of what leaves the cluster for support, since they may be tokens (ADR 162).

// minSearchedBytes is the length from which on a value is also replaced in texts of unknown form. A shorter one would
// be found in other words.
const minSearchedBytes = 8

// Masker gives each value a stand-in. Equal values get equal ones, so that masked policies compare like the real ones.
// The zero Masker is ready. It is not safe for concurrent use.
type Masker struct {
	standIns map[string]string // by value
	replacer *strings.Replacer // nil: it must be made again
}

// Found reports whether the Masker has replaced any value.
func (m *Masker) Found() bool { return len(m.standIns) > 0 }

func (m *Masker) standIn(value string) string {
	if value == "" {
		return ""
	}
	if m.standIns == nil {
		m.standIns = map[string]string{}
	}
	if m.standIns[value] == "" {
		m.standIns[value], m.replacer = fmt.Sprint(policy.Removed, len(m.standIns)+1), nil
	}
	return m.standIns[value]
}

// Policy masks the rules and the manifest of a policy.
func (m *Masker) Policy(set *eventpb.PolicySet) { m.Message(set) }

// Message masks each policy in a message.
func (m *Masker) Message(message proto.Message) {
	_ = protorange.Options{Stable: true}.Range(message.ProtoReflect(), func(path protopath.Values) error { // the function returns no error
		if nested, ok := path.Index(-1).Value.Interface().(protoreflect.Message); ok {
			m.maskFields(nested)
		}
		return nil
	}, nil)
}

func (m *Masker) maskFields(message protoreflect.Message) {
	switch x := message.Interface().(type) {
	case *eventpb.HttpHeader:
		x.Value = m.standIn(x.Value)
	case *eventpb.HttpRule:
		x.Path = policy.MaskValues(x.Path, m.standIn)
	}
	field := message.Descriptor().Fields().ByName("manifest")
	if field != nil && field.Kind() == protoreflect.StringKind && message.Has(field) {
		message.Set(field, protoreflect.ValueOfString(m.manifest(message.Get(field).String())))
	}
}

// manifest masks a policy in JSON. It removes a text that is no JSON, unless that has no HTTP rule.
func (m *Masker) manifest(text string) string {
	if !strings.Contains(text, "http") {
		return text
	}
	decoder := json.NewDecoder(strings.NewReader(text))
	decoder.UseNumber()
	var object any
	if decoder.Decode(&object) != nil {
		return m.standIn(text)
	}
	before, _ := json.Marshal(object)                //nolint:errchkjson // it comes from JSON
	after, _ := json.Marshal(m.maskJSON("", object)) //nolint:errchkjson // the same
	if bytes.Equal(before, after) {
		return text
	}
	return string(after)
}

// headerLine matches an item of "headers". Its groups are the name with its separator, and the value.
var headerLine = regexp.MustCompile(`(?s)^([^: ]*[: ]\s*)(.*?)\s*$`)

// maskJSON masks a value that has a key, or is an item of the list with that key.
func (m *Masker) maskJSON(key string, value any) any {
	switch x := value.(type) {
	case []any:
		for i := range x {
			x[i] = m.maskJSON(key, x[i])
		}
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(x)) {
			x[name] = m.maskJSON(key+"."+name, x[name])
		}
	case string:
		return m.maskString(key, x)
	}
	return value
}

func (m *Masker) maskString(key, text string) string {
	switch match := headerLine.FindStringSubmatch(text); {
	case strings.HasSuffix(key, ".headers") && match != nil:
		return match[1] + m.standIn(match[2])
	case strings.HasSuffix(key, ".headerMatches.value"):
		return m.standIn(strings.TrimSpace(text))
	case strings.HasSuffix(key, ".http.path"):
		return policy.MaskValues(text, m.standIn)
	case strings.HasSuffix(key, "/last-applied-configuration"):
		return m.manifest(text)
	}
	return text
}

// Text replaces the values that the Masker has seen in a text of any form: short ones only as "name=value", which is how
// varve prints a rule.
func (m *Masker) Text(text string) string {
	if !m.Found() {
		return text
	}
	if m.replacer == nil {
		m.replacer = strings.NewReplacer(m.pairs()...)
	}
	return m.replacer.Replace(text)
}

func (m *Masker) pairs() (pairs []string) {
	longestFirst := func(a, b string) int { return cmp.Or(cmp.Compare(len(b), len(a)), cmp.Compare(a, b)) }
	for _, value := range slices.SortedFunc(maps.Keys(m.standIns), longestFirst) {
		quoted, _ := json.Marshal(value) //nolint:errchkjson // it is a string
		for _, form := range []string{value, string(quoted[1 : len(quoted)-1])} {
			if len(value) >= minSearchedBytes {
				pairs = append(pairs, form, m.standIns[value])
				continue
			}
			for _, end := range []string{" ", ",", ")", `"`} {
				pairs = append(pairs, "="+form+end, "="+m.standIns[value]+end)
			}
		}
	}
	return pairs
}
