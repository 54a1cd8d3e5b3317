package finding

import (
	"cmp"
	"fmt"
	"reflect"

	"github.com/varve-net/varve/api/findingpb"
)

// The API has one message for all kinds. A field of a finding goes into the message's field of the same name, or of the name in
// its tag "api". A single value may go into a list. A team's filter clears fields of the message by their owners (ADR 167).

// prototypes has an empty finding for each of the API's words. It is complete when the package is initialised.
var prototypes = map[string]Finding{}

// register makes types known to [Decode].
func register(all ...Finding) bool {
	for _, f := range all {
		registerAs(KindOf(f), f)
	}
	return true
}

func registerAs(word string, f Finding) {
	if _, twice := prototypes[word]; twice {
		panic(fmt.Sprintf("finding: kind %q is defined twice", word))
	}
	prototypes[word] = f
}

// variant defines a variant of a type, which has it in its field Kind.
func variant[T Finding](word string) Kind[T] {
	registerAs(word, *new(T))
	return Kind[T](word)
}

func remark(word string, part Part, w weight, text string) Remark {
	r := Remark{statement{kind: word, part: part, weight: w, text: text}}
	registerAs(word, r)
	return r
}

// Opaque is a finding of another release, of which only the sentence is known.
type Opaque struct{ *findingpb.Finding }

func (f Opaque) say(Clock) statement {
	s := statement{kind: f.Kind, part: Part(f.Part), text: f.Text, block: f.Block}
	if !f.Brief {
		s.weight = wide
	}
	return s
}

// Quote returns a finding for sentences that a response has only as text.
func Quote(part Part, text string) Opaque {
	return Opaque{&findingpb.Finding{Part: string(part), Text: text, Brief: true}}
}

// messageFields are the names that differ between findings and the message, without a tag.
var messageFields = map[string]string{"Node": "Nodes", "Revision": "Revisions", "TimeNS": "TimeUnixNs", "UntilNS": "UntilUnixNs"}

// eachField calls fn for each field of a finding, with its field of the message.
func eachField(f reflect.Value, m *findingpb.Finding, fn func(own, api reflect.Value)) {
	for _, field := range reflect.VisibleFields(f.Type()) {
		if field.IsExported() && !field.Anonymous {
			name := cmp.Or(field.Tag.Get("api"), messageFields[field.Name], field.Name)
			fn(f.FieldByIndex(field.Index), reflect.ValueOf(m).Elem().FieldByName(name))
		}
	}
}

// assign converts a value, the items of a list, or a value and a list of one.
func assign(to, from reflect.Value) {
	toList, fromList := to.Kind() == reflect.Slice, from.Kind() == reflect.Slice
	switch {
	case toList && fromList:
		for i := range from.Len() {
			to.Set(reflect.Append(to, from.Index(i).Convert(to.Type().Elem())))
		}
	case toList && from.Interface() != "":
		to.Set(reflect.Append(to, from.Convert(to.Type().Elem())))
	case fromList && from.Len() > 0:
		assign(to, from.Index(0))
	case !toList && !fromList:
		to.Set(from.Convert(to.Type()))
	}
}

// Message returns the API's message for the fields of a finding. It has neither part nor sentence.
func Message(f Finding) *findingpb.Finding {
	if o, ok := f.(Opaque); ok {
		return &findingpb.Finding{Kind: o.Kind, Block: o.Block}
	}
	m := new(findingpb.Finding)
	eachField(reflect.ValueOf(f), m, func(own, api reflect.Value) {
		nested, isNested := own.Interface().([]Finding)
		if !isNested {
			assign(api, own)
		}
		for _, x := range nested {
			m.Because = append(m.Because, Message(x))
		}
	})
	m.Kind = KindOf(f)
	return m
}

// Encode returns the API's messages, with their sentences. They are in the order of an answer, and those of the short answer
// are marked.
func Encode[T Finding](all ...T) (out []*findingpb.Finding) {
	for _, r := range rank(Of(all...), UTC) {
		m := Message(r.Finding)
		m.Part, m.Text, m.Brief = string(r.part), r.text, r.brief
		out = append(out, m)
	}
	return out
}

// Decode returns the findings of the API's messages.
func Decode(messages ...*findingpb.Finding) (all []Finding) {
	for _, m := range messages {
		all = append(all, decode(m))
	}
	return all
}

func decode(m *findingpb.Finding) Finding {
	prototype, known := prototypes[m.Kind]
	if !known {
		return Opaque{m}
	}
	f := reflect.New(reflect.TypeOf(prototype)).Elem()
	f.Set(reflect.ValueOf(prototype))
	eachField(f, m, func(own, api reflect.Value) {
		if nested, ok := reflect.TypeAssert[*[]Finding](own.Addr()); ok {
			*nested = Decode(m.Because...)
			return
		}
		assign(own, api)
	})
	found, _ := reflect.TypeAssert[Finding](f) // it has the type of the prototype
	return found
}

// DecodeGaps returns the gaps of a response's field "doubts". One of another release keeps its sentence.
func DecodeGaps(messages ...*findingpb.Finding) (all []Gap) {
	for _, m := range messages {
		g, known := decode(m).(Gap)
		if !known {
			g = Gap{Kind: Kind[Gap](m.Kind), Detail: m.Text}
		}
		all = append(all, g)
	}
	return all
}

// DecodeReport returns the report of a response. Its findings may repeat its doubts.
func DecodeReport(findings, doubts []*findingpb.Finding) Report {
	r := Report{Gaps: DecodeGaps(doubts...)}
	for _, m := range findings {
		if !Has(r.Gaps, Kind[Gap](m.Kind)) {
			r.Findings = append(r.Findings, decode(m))
		}
	}
	return r
}
