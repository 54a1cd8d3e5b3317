package audit

import (
	"regexp"
	"slices"
	"strings"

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
	first := finding.Outage{Kind: finding.OutageOpen, Link: linkOf(o.Links[0]), TimeNS: o.SinceUnixNs, Attempts: o.Attempts}
	if !o.Open {
		first.Kind, first.UntilNS = finding.OutageOver, o.UntilUnixNs
	}
	all := finding.Of(first)
	others := slices.DeleteFunc(slices.Clone(o.Links[1:]), func(l *varvev1.BrokenLink) bool { return l.Open != o.Open })
	if len(others) > 0 {
		also := finding.AlsoBroken{More: uint64(max(0, len(others)-maxAlso))}
		for _, l := range others[:min(len(others), maxAlso)] {
			also.Links = append(also.Links, linkOf(l))
		}
		all = append(all, also)
	}
	why := finding.DecodeReport(o.Why.GetFindings(), o.Why.GetDoubts())
	brief := finding.Brief(why.All())
	reasons := finding.In(brief, finding.Verdict, finding.Rule, finding.Failure)
	reasons = slices.DeleteFunc(reasons, func(f finding.Finding) bool { return finding.Contains[finding.Partial](finding.Of(f)) })
	if o.Why == nil {
		reasons = finding.Of(finding.FailsElsewhere)
	}
	all = append(all, reasons[:min(len(reasons), maxReasons)]...)
	if partial := o.Links[0].Partial; partial != nil {
		all = append(all, finding.Decode(partial)...)
	}
	for _, f := range finding.In(brief, finding.Cause) {
		all = append(all, finding.WithoutDiff(f))
	}
	if undo, ok := finding.First[finding.Undo](why.Findings); ok {
		all = append(all, undo)
	}
	o.Findings = finding.Encode(append(all, finding.Of(why.Gaps...)...)...)
}

func linkOf(l *varvev1.BrokenLink) finding.Link {
	f := finding.Link{Client: l.From, Server: l.To, Port: l.Port, Request: l.Refusal.GetText()}
	if service, ok := strings.CutPrefix(l.To, servicePrefix); ok {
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
