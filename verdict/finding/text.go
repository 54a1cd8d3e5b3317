package finding

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/x/phrase"
)

// Clock writes a time, given in nanoseconds since 1970.
type Clock func(ns int64) string

// UTC is the Clock of the API. With its milliseconds, the time of an event names that event.
func UTC(ns int64) string { return time.Unix(0, ns).UTC().Format("2006-01-02T15:04:05.000Z") }

// Text returns the sentences of some findings, with times in UTC. A finding that lacks a field of its sentence has none.
func Text(all ...*Finding) string { return join(all, UTC, " ") }

func join(all []*Finding, clock Clock, separator string) string {
	var texts []string
	for _, f := range all {
		if text := sentence(f, clock); text != "" {
			texts = append(texts, text)
		}
	}
	return strings.Join(texts, separator)
}

func sentence(f *Finding, clock Clock) string {
	k, known := kinds[f.Kind]
	if !known {
		return f.Text
	}
	return fill(k.template, f, clock)
}

// fill returns "" if a field is empty that the template needs.
func fill(template []segment, f *Finding, clock Clock) string {
	var b strings.Builder
	for _, s := range template {
		b.WriteString(s.literal)
		b.WriteString(fill(s.optional, f, clock))
		if s.field == nil {
			continue
		}
		value := cmp.Or(s.field(f, clock, s.argument), s.fallback)
		if value == "" {
			return ""
		}
		b.WriteString(value)
	}
	return b.String()
}

// segment is a literal text, and then a field or an optional part.
type segment struct {
	literal            string
	field              field
	argument, fallback string
	optional           []segment
}

// parse reads a template. {name} is a field, and {name:argument} one with an argument. {name|words} has words for an empty
// field. [words] is left out if one of its fields is empty.
func parse(template string) (all []segment) {
	for template != "" {
		start := strings.IndexAny(template, "{[")
		if start < 0 {
			return append(all, segment{literal: template})
		}
		s := segment{literal: template[:start]}
		var inner string
		if template[start] == '[' {
			inner, template, _ = strings.Cut(template[start+1:], "]")
			s.optional = parse(inner)
		} else {
			inner, template, _ = strings.Cut(template[start+1:], "}")
			inner, s.fallback, _ = strings.Cut(inner, "|")
			inner, s.argument, _ = strings.Cut(inner, ":")
			s.field = fieldNamed(inner)
		}
		all = append(all, s)
	}
	return all
}

// field returns the words for a field of a finding; "" if it is empty.
type field func(f *Finding, clock Clock, argument string) string

func fieldNamed(name string) field {
	switch name {
	case "because": // the argument stands between the findings
		return func(f *Finding, clock Clock, between string) string { return join(f.Because, clock, between+" ") }
	case "revisions":
		return revisionsField
	case "time":
		return timeField
	case "count": // the argument is a noun
		return func(f *Finding, _ Clock, noun string) string { return countText(f.Count, noun) }
	}
	if list := listFields[name]; list != nil {
		return func(f *Finding, _ Clock, argument string) string { return listText(list(f), argument) }
	}
	if plain := plainFields[name]; plain != nil {
		return func(f *Finding, _ Clock, _ string) string { return plain(f) }
	}
	panic(fmt.Sprintf("finding: a template has the unknown field %q", name))
}

var plainFields = map[string]func(*Finding) string{
	"client":    (*Finding).GetClient,
	"server":    (*Finding).GetServer,
	"subject":   (*Finding).GetSubject,
	"service":   (*Finding).GetService,
	"name":      (*Finding).GetName,
	"direction": (*Finding).GetDirection,
	"port":      (*Finding).GetPort,
	"target":    (*Finding).GetTargetPort,
	"author":    (*Finding).GetAuthor,
	"reason":    (*Finding).GetReason,
	"detail":    (*Finding).GetDetail,
	"command":   (*Finding).GetCommand,
	"total":     func(f *Finding) string { return countText(f.Total, "") },
	"result":    func(f *Finding) string { return resultTexts[f.Reason] },
	"policy":    policyText,
	"peer":      func(f *Finding) string { return peerWords[f.Direction] },
	"owner":     func(f *Finding) string { return ownerWords[f.Direction] },
	"dialled":   dialledText,
}

var listFields = map[string]func(*Finding) []string{
	"denying":  (*Finding).GetDenying,
	"allowing": (*Finding).GetAllowing,
	"nodes":    (*Finding).GetNodes,
	"wanted":   (*Finding).GetWanted,
	"found":    (*Finding).GetFound,
}

// In each direction, the owner of a policy is one end of the connection, and the peer is the other.
var (
	ownerWords = map[string]string{"egress": "client", "ingress": "server"}
	peerWords  = map[string]string{"egress": "server", "ingress": "client"}
)

func timeField(f *Finding, clock Clock, _ string) string {
	if f.TimeUnixNs == 0 {
		return ""
	}
	return clock(f.TimeUnixNs)
}

func countText(n uint64, noun string) string {
	switch {
	case n == 0:
		return ""
	case noun == "":
		return strconv.FormatUint(n, 10)
	}
	return phrase.Count(int(n), noun)
}

// maxListed limits the items of a list in a sentence.
const maxListed = 5

// listText joins the first items. The argument is an index, or a word that stands between the items.
func listText(items []string, argument string) string {
	if i, err := strconv.Atoi(argument); err == nil {
		if i >= len(items) {
			return ""
		}
		return items[i]
	}
	separator := ", "
	if argument != "" {
		separator = " " + argument + " "
	}
	text := strings.Join(items[:min(len(items), maxListed)], separator)
	if more := len(items) - maxListed; more > 0 {
		text += fmt.Sprintf(", and %d more", more)
	}
	return text
}

// revisionsField returns "revision 5", "revisions 5, 7 and 9" or "revisions 5 to 9". With an index, it returns that number.
func revisionsField(f *Finding, _ Clock, index string) string {
	var all []string
	for _, revision := range f.Revisions {
		all = append(all, strconv.FormatUint(revision, 10))
	}
	last := len(all) - 1
	switch {
	case last < 0, index != "":
		return listText(all, index)
	case last == 0:
		return "revision " + all[0]
	case last > 1 && f.Revisions[last]-f.Revisions[0] == uint64(last):
		return "revisions " + all[0] + " to " + all[last]
	}
	return "revisions " + strings.Join(all[:last], ", ") + " and " + all[last]
}

// policyText returns the name of the first denying policy without its kind, as an act has it.
func policyText(f *Finding) string {
	_, name, _ := strings.Cut(listText(f.Denying, "0"), "/")
	return name
}

// dialledText returns a destination with its port, as in a URL: "service shop/db:5432", "[fd00::1]:53/udp".
func dialledText(f *Finding) string {
	host := f.Server
	switch {
	case f.Service != "":
		host = "service " + f.Service
	case host == "":
		return ""
	case strings.Count(host, ":") > 1:
		host = "[" + host + "]"
	}
	return host + ":" + strings.TrimSuffix(f.Port, "/tcp")
}
