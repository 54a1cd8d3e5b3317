package audit

import (
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/verdict/finding"
)

const (
	// maxAlso limits the further links that the findings of an outage name.
	maxAlso = 2
	// maxReasons has room for the nearest miss, and for what is there in its place.
	maxReasons = 2
)

// OutageAnswer fills the findings of an outage from its other fields.
func OutageAnswer(o *varvev1.Outage) {
	first := ofLink(finding.Outage, o.Links[0])
	first.TimeUnixNs, first.Count = o.SinceUnixNs, o.Attempts
	if !o.Open {
		first.Kind, first.Because = finding.OutageOver, finding.Of(&finding.Finding{Kind: finding.At, TimeUnixNs: o.LastUnixNs})
	}
	all := finding.Of(first)
	others := slices.DeleteFunc(slices.Clone(o.Links[1:]), func(l *varvev1.BrokenLink) bool { return l.Open != o.Open })
	if len(others) > 0 {
		also := &finding.Finding{Kind: finding.AlsoBroken, Count: uint64(max(0, len(others)-maxAlso))}
		for _, l := range others[:min(len(others), maxAlso)] {
			also.Because = append(also.Because, ofLink(finding.Link, l))
		}
		all = append(all, also)
	}
	brief := finding.Brief(o.Why.GetFindings())
	reasons := finding.In(brief, finding.Verdict, finding.Rule, finding.Failure)
	if o.Why == nil {
		reasons = finding.Of(&finding.Finding{Kind: finding.FailsElsewhere})
	}
	all = append(all, reasons[:min(len(reasons), maxReasons)]...)
	for _, f := range finding.In(brief, finding.Cause) {
		f = proto.CloneOf(f)
		f.Block = ""
		all = append(all, f)
	}
	if undo := finding.First(o.Why.GetFindings(), finding.Undo, finding.UndoMany); undo != nil {
		all = append(all, undo)
	}
	o.Findings = finding.Rank(slices.Concat(all, o.Why.GetDoubts()))
}

func ofLink(kind string, l *varvev1.BrokenLink) *finding.Finding {
	f := &finding.Finding{Kind: kind, Client: l.From, Server: l.To, Port: l.Port, Detail: l.Refusal.GetText()}
	if service, ok := strings.CutPrefix(l.To, "service:"); ok {
		f.Server, f.Service = "", service
	}
	return f
}

// WhyCommand returns the command that asks about a link at a time, or about the present if that is 0.
func WhyCommand(l *varvev1.BrokenLink, atNS int64) string {
	q := l.Refusal.GetQuestion()
	flags := [][2]string{
		{"from", l.From}, {"to", l.To}, {"port", strings.TrimSuffix(l.Port, "/tcp")}, {"method", q.GetMethod()}, {"path", q.GetPath()},
		{"host", q.GetHost()}, {"server-name", q.GetServerName()}, {"dns-name", q.GetDnsName()},
	}
	if atNS != 0 { // the command takes the end of this millisecond
		flags = append(flags, [2]string{"at", finding.UTC(atNS)})
	}
	command := "varve audit why"
	for _, flag := range flags {
		if flag[1] != "" {
			command += " --" + flag[0] + " " + quote(finding.Printable(flag[1]))
		}
	}
	return command
}

var plainWord = regexp.MustCompile(`^[\w./:=-]+$`)

func quote(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
