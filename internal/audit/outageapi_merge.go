package audit

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict/finding"
)

// outages merges the broken links by their causes.
func (x *examiner) outages() []*varvev1.Outage {
	slices.SortFunc(x.found, func(a, b *broken) int {
		return cmp.Or(trueFirst(a.Open, b.Open), trueFirst(b.follows, a.follows), trueFirst(a.cause != nil, b.cause != nil),
			cmp.Compare(b.Attempts, a.Attempts),
			cmp.Compare(a.From, b.From), cmp.Compare(a.To, b.To), cmp.Compare(a.Port, b.Port), cmp.Compare(a.SinceUnixNs, b.SinceUnixNs))
	})
	suspects := x.suspects()
	var all []*varvev1.Outage
	byCause := map[string][]*varvev1.Outage{}
	for _, b := range x.found {
		key := b.causeKey(suspects)
		i := slices.IndexFunc(byCause[key], func(o *varvev1.Outage) bool { return key == fmt.Sprint(o.Cause.GetRevision()) || x.overlaps(o, b) })
		if i < 0 {
			i = len(byCause[key])
			byCause[key] = append(byCause[key], x.newOutage(b))
			all = append(all, byCause[key][i])
		}
		o := byCause[key][i]
		if b.Open && b.Refusal == nil {
			b.Stalled = x.stalled(b)
		}
		for _, l := range b.links() {
			add(o, l)
		}
		if b.Open && x.present {
			addCommands(o.Why, b.why.Diagnosis.GetCommands())
		}
	}
	for _, o := range all {
		OutageAnswer(o)
	}
	return slices.SortedFunc(slices.Values(all), func(a, b *varvev1.Outage) int {
		return cmp.Or(trueFirst(a.Open, b.Open), cmp.Compare(len(b.Links), len(a.Links)), cmp.Compare(b.Attempts, a.Attempts),
			cmp.Compare(a.Command, b.Command))
	})
}

// suspects counts for each node the broken paths that end there. A dead node outweighs all others.
func (x *examiner) suspects() map[string]int {
	all := map[string]int{}
	for _, b := range x.found {
		for _, node := range b.place().Nodes {
			all[node]++
		}
		all[b.deadNode()] += len(x.found)
	}
	return all
}

// overlaps reports whether a link was broken at the time of an outage. A place may fail twice, for two reasons.
func (x *examiner) overlaps(o *varvev1.Outage, b *broken) bool {
	return b.SinceUnixNs < cmp.Or(o.UntilUnixNs, x.untilNS)+minLength && o.SinceUnixNs < cmp.Or(b.UntilUnixNs, x.untilNS)+minLength
}

// newOutage returns an outage with the answer for its first link.
func (x *examiner) newOutage(b *broken) *varvev1.Outage {
	o := &varvev1.Outage{Kind: b.kind(), Open: b.Open, SinceUnixNs: b.SinceUnixNs, Why: b.why, Cause: b.cause, FailingUnixNs: b.failingNS()}
	atNS := int64(0)
	if !b.Open || !x.present {
		atNS = b.askedNS
		if d := b.why.Diagnosis; d != nil { // its remedies may not fit the present
			d.Commands, d.Allow = nil, nil
			refill(b.why)
		}
	}
	o.Command = WhyCommand(b.BrokenLink, atNS)
	return o
}

// refill makes the report of an answer again, after a change of its facts.
func refill(w *varvev1.WhyResponse) { FillAnswer(w, finding.DecodeReport(w.Findings, w.Doubts)) }

// addCommands completes the undo. That of one link takes back only the objects that it needs.
func addCommands(w *varvev1.WhyResponse, commands []string) {
	for _, command := range commands {
		if d := w.Diagnosis; d != nil && !slices.Contains(d.Commands, command) {
			d.Commands, d.Effect = withCommand(d.Commands, command), nil
			refill(w)
		}
	}
}

// withCommand adds a command to others. Undos of the same revisions become one, with the objects of both.
func withCommand(commands []string, command string) []string {
	const only = " --only "
	undo, streams, _ := strings.Cut(strings.TrimSuffix(command, withoutAsking), only)
	for i, other := range commands {
		if more, ok := strings.CutPrefix(strings.TrimSuffix(other, withoutAsking), undo+only); ok && streams != "" {
			all := slices.Sorted(strings.SplitSeq(streams+","+more, ","))
			commands[i] = undo + only + strings.Join(slices.Compact(all), ",") + withoutAsking
			return commands
		}
	}
	return append(commands, command)
}

// add adds a link. Several addresses of one name, or several backends of one service, become one.
func add(o *varvev1.Outage, l *varvev1.BrokenLink) {
	o.SinceUnixNs, o.LastUnixNs = min(o.SinceUnixNs, l.SinceUnixNs), max(o.LastUnixNs, l.LastUnixNs)
	o.Attempts += l.Attempts
	if !o.Open {
		o.UntilUnixNs = max(o.UntilUnixNs, l.UntilUnixNs)
	}
	for _, same := range o.Links {
		sameEnds := same.From == l.From && same.To == l.To
		if sameEnds && same.Port == l.Port && same.Refusal.GetText() == l.Refusal.GetText() {
			same.SinceUnixNs, same.LastUnixNs = min(same.SinceUnixNs, l.SinceUnixNs), max(same.LastUnixNs, l.LastUnixNs)
			same.Attempts += l.Attempts
			if !same.Open {
				same.UntilUnixNs = max(same.UntilUnixNs, l.UntilUnixNs)
			}
			return
		}
	}
	o.Links = append(o.Links, l)
}

// stalled returns [varvev1.BrokenLink.Stalled].
func (x *examiner) stalled(b *broken) (all []*varvev1.StalledLink) {
	sinceNS := b.SinceUnixNs + outageClockSlack
	_, protocol, _ := strings.Cut(b.Port, "/")
	for _, backend := range b.used.GetBackends() {
		if backend.Answered == 0 || backend.Name == "" || b.used.WorkedUnixNs > sinceNS {
			continue
		}
		l := &varvev1.StalledLink{To: workload.NameOf(backend.Name)}
		if at, err := netip.ParseAddrPort(backend.Address); err == nil {
			l.Port = fmt.Sprint(at.Port(), "/", protocol)
		}
		all = append(all, l)
	}
	if strings.HasPrefix(b.Port, "53/") {
		for _, l := range x.all {
			isSilent := l.LastAnsweredUnixNs != 0 && l.LastAnsweredUnixNs < sinceNS
			toWorkload := !isLookup(l) && strings.Contains(l.To, "/")
			if l.From == b.From && isSilent && toWorkload {
				all = append(all, &varvev1.StalledLink{To: l.To, Port: convert.PortText(uint8(l.Protocol), uint16(l.Port))})
			}
		}
	}
	order := func(a, b *varvev1.StalledLink) int {
		return cmp.Or(cmp.Compare(a.To, b.To), cmp.Compare(a.Port, b.Port))
	}
	slices.SortFunc(all, order)
	return slices.CompactFunc(all, func(a, b *varvev1.StalledLink) bool { return order(a, b) == 0 })
}
