package policycmd

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/internal/kit/cli/output"
	"github.com/varve-net/varve/internal/kit/cli/report"
	"github.com/varve-net/varve/internal/policies/manifests"
	"github.com/varve-net/varve/internal/policies/policydiff"
	"github.com/varve-net/varve/internal/x/pbjson"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict/finding"
)

// diffReport is the answer of policy diff.
type diffReport struct {
	*policydiff.Result
	change      *manifests.Change
	environment string                       // "" if the input has only one
	others      []*diffReport                // of more environments and readings
	notAlone    bool                         // other reports have other parties
	invalid     error                        // about policies that the new side brings
	replay      *varvev1.AuditReplayResponse // nil if no flows were tested
	flows       finding.Report               // of that replay
	assertions  assertionReport              // only in the first report
	reserved    int                          // bytes of a comment that another text takes
}

// changes reports whether a connection is known to open or close, in any environment.
func (r *diffReport) changes() bool {
	count := len(r.Changes) + len(r.PortlessOpened) + len(r.PortlessClosed) + len(r.replay.GetGroups())
	return count > 0 || slices.ContainsFunc(r.others, (*diffReport).changes)
}

// differs reports whether a connection opens or closes, or may.
func (r *diffReport) differs() bool {
	hidesFlows := finding.Has(r.flows.Gaps, finding.FlowsUndecided, finding.NotRecorded, finding.FlowsGone, finding.Unjudged)
	mayDiffer := hidesFlows || len(r.undecided())+len(r.assertions.edited) > 0
	return mayDiffer || r.changes() || slices.ContainsFunc(r.others, (*diffReport).differs)
}

// report returns what the diff says of all environments. An object that varve cannot judge is listed only if it differs.
func (r *diffReport) report() finding.Report {
	var out finding.Report
	for _, one := range r.all() {
		out.Gaps = append(out.Gaps, one.undecided()...)
	}
	out.Broken = r.changes() || len(out.Gaps)+len(r.assertions.edited) > 0
	out.Gaps = slices.Concat(out.Gaps, r.flows.Gaps, r.assertions.gaps)
	return out
}

// changeOf says what happens to a party itself; "" if nothing does.
func changeOf(p policydiff.Peer) string {
	switch was, is := p.Forms[policydiff.Old], p.Forms[policydiff.New]; {
	case was == is || p.Kind == policydiff.StandIn:
		return ""
	case was == nil:
		return "added"
	case is == nil:
		return "removed"
	}
	return "changed"
}

func (r *diffReport) changedWorkloads() (names []string) {
	for _, p := range r.Peers {
		if what := changeOf(p); what != "" {
			names = append(names, p.Name+" ("+what+")")
		}
	}
	return names
}

func (r *diffReport) count(kind policydiff.PeerKind) (n int) {
	for _, p := range r.Peers {
		if p.Kind == kind {
			n++
		}
	}
	return n
}

// undecided returns the gaps about objects and rules that may change something.
func (r *diffReport) undecided() []finding.Gap { return slices.Concat(r.change.Gaps, r.Gaps) }

// diffSection is a table of the report. Its title and header are ours; its cells may have users' text.
type diffSection struct {
	title    string
	header   []string
	rows     [][]string
	cautions []string // for each row of changes, what may reverse it; "" if nothing does
	more     string   // says what the rows leave out
	opens    bool     // its rows let more pass, or may
}

// diffLimits says how much the tables of a report show.
type diffLimits struct {
	rows, openingRows int // of one table
	names             int // of one list
}

var diffTitles = map[policydiff.ChangeKind]string{
	policydiff.Opened:      "Opens",
	policydiff.Closed:      "Closes",
	policydiff.WouldOpen:   "Would open",
	policydiff.WouldClose:  "Would close",
	policydiff.WouldChange: "Would change what passes inside",
	policydiff.Kept:        "Stays open by name",
	policydiff.Widened:     "Lets more pass inside",
	policydiff.Narrowed:    "Lets less pass inside",
	policydiff.Changed:     "Changes what passes inside",
	policydiff.Audited:     "Would close, but for audit mode",
	policydiff.Unaudited:   "No longer needs audit mode",
}

var openingKinds = []policydiff.ChangeKind{
	policydiff.Opened, policydiff.WouldOpen, policydiff.Widened, policydiff.Changed, policydiff.WouldChange,
}

// ownSections returns the tables of one environment.
func ownSections(out *output.Printer, r *diffReport, limits diffLimits) (sections []diffSection) {
	maxRows, maxNames := limits.rows, limits.names
	for _, kind := range policydiff.Kinds {
		changes := slices.DeleteFunc(slices.Clone(r.Changes), func(c policydiff.Change) bool { return c.Kind != kind })
		if len(changes) == 0 {
			continue
		}
		s := diffSection{title: diffTitles[kind], header: []string{"FROM", "TO", "PORTS"}, opens: slices.Contains(openingKinds, kind)}
		shown := changes[:min(len(changes), maxRows)]
		if s.opens {
			shown = changes[:min(len(changes), limits.openingRows)]
		}
		if slices.ContainsFunc(shown, func(c policydiff.Change) bool { return c.Before != "" }) {
			s.header = append(s.header, "BEFORE", "AFTER")
		} else if slices.ContainsFunc(shown, func(c policydiff.Change) bool { return c.After != "" }) {
			s.header = append(s.header, "ONLY")
		}
		if slices.ContainsFunc(shown, func(c policydiff.Change) bool { return c.If != "" }) {
			s.header = append(s.header, "IF")
		}
		for _, c := range shown {
			row := []string{r.Describe(c.From, maxNames), r.Server(c, maxNames), c.PortsText()}
			for _, column := range s.header[len(row):] {
				row = append(row, human.OrDash(map[string]string{"BEFORE": c.Before, "AFTER": c.After, "ONLY": c.After, "IF": c.If}[column]))
			}
			s.rows = append(s.rows, row)
			s.cautions = append(s.cautions, r.caution(c, limits))
		}
		if rest := changes[len(shown):]; len(rest) > 0 {
			servers := make(policydiff.Set, len(rest[0].To))
			for _, c := range rest {
				for i, word := range c.To {
					servers[i] |= word
				}
			}
			s.more = fmt.Sprintf("and %d more, to %s; -o wide lists all", len(rest), r.Describe(servers, maxNames))
		}
		sections = append(sections, s)
	}
	undecided := diffSection{title: "Changes that varve cannot judge in full", header: []string{"OBJECT"}}
	if slices.ContainsFunc(r.undecided(), func(f finding.Gap) bool { return f.Detail != "" }) {
		undecided.header = append(undecided.header, "WHY")
	}
	for _, f := range r.undecided() {
		undecided.rows = append(undecided.rows, []string{f.Name, human.OrDash(f.Detail)}[:len(undecided.header)])
	}
	header := []string{"FROM", "TO", "PORT", "SEEN", "LAST", "BECAUSE"}
	cut, passed := diffSection{title: "Real connections that would have been cut", header: header}, diffSection{
		title:  "Real drops that would have passed",
		header: header,
	}
	for _, g := range r.replay.GetGroups() {
		row := []string{g.From, g.To, g.Port, human.Times(g.Events), out.Time(g.LastUnixNs), human.OrDash(g.Because)}
		if g.Is == "allowed" {
			passed.rows = append(passed.rows, row)
		} else {
			cut.rows = append(cut.rows, row)
		}
	}
	open := diffSection{title: "Real connections that are undecided", header: []string{"FROM", "TO", "PORT", "NOT RECORDED", "RULES"}}
	for _, g := range r.replay.GetUndecidedGroups() {
		if g.Flows > 0 { // the gaps have the others
			open.rows = append(open.rows, []string{g.From, g.To, g.Port, strings.Join(g.Missing, ", "), human.OrDash(g.Because)})
		}
	}
	for _, s := range []diffSection{undecided, cut, passed, open} {
		if n := len(s.rows) - maxRows; n > 0 {
			s.rows, s.more = s.rows[:maxRows], fmt.Sprintf("and %d more; -o wide lists all", n)
		}
		if len(s.rows) > 0 || s.more != "" {
			sections = append(sections, s)
		}
	}
	return sections
}

// diffFooter says what was compared.
func diffFooter(out *output.Printer, r *diffReport, maxNames int) (lines []string) {
	var policies []string
	for _, one := range r.all() {
		var own []string
		for _, p := range one.change.Set {
			own = append(own, p.Ref.String())
		}
		for _, ref := range one.change.Deleted {
			own = append(own, ref.String()+" (removed)")
		}
		policies = appendNew(policies, own)
	}
	if policies != nil {
		lines = append(lines, "Changed policies: "+phrase.List(policies, maxNames))
	}
	if names := r.changedWorkloads(); names != nil {
		lines = append(lines, "Changed workloads: "+phrase.List(names, maxNames))
	}
	lines = append(lines, r.portlessLines(maxNames)...)
	compared := "Compared " + human.Plural(r.count(policydiff.Workload), "workload")
	if n := r.count(policydiff.StandIn); n > 0 {
		compared += ", and " + human.Plural(n, "stand-in") + " for pods that are not known; their labels are in {braces}"
	}
	lines = append(lines, compared+".")
	lines = slices.Concat(lines, r.assertions.footer(maxNames), r.unreadLines())
	if p := r.replay; p != nil {
		tested := fmt.Sprintf("Tested %s; %d would have been judged differently.", human.Plural(int(p.Flows), "recorded flow"), p.DifferingFlows)
		if p.UndecidedFlows > 0 {
			tested += fmt.Sprintf(" Undecided: %d.", p.UndecidedFlows)
		}
		if n := p.Unexplained + p.TooOld; n > 0 {
			tested += fmt.Sprintf(" %s could not be compared.", human.Plural(int(n), "event"))
		}
		lines = append(lines, tested)
	}
	return append(lines, report.Lines(out, r.flows)...)
}

// portless returns the pods of all environments for which protocols without ports open, and those for which they close.
func (r *diffReport) portless() (opened, closed []string) {
	for _, one := range r.all() {
		opened = appendNew(opened, one.PortlessOpened)
		closed = appendNew(closed, one.PortlessClosed)
	}
	return opened, closed
}

func (r *diffReport) portlessLines(maxNames int) (lines []string) {
	opened, closed := r.portless()
	if len(opened) > 0 {
		lines = append(lines, "Protocols without ports, such as GRE, open for: "+phrase.List(opened, maxNames))
	}
	if len(closed) > 0 {
		lines = append(lines, "Protocols without ports, such as GRE, close for: "+phrase.List(closed, maxNames))
	}
	return lines
}

// headline is the first line of a report without tables.
func (r *diffReport) headline() string {
	if len(r.flows.Gaps) > 0 {
		return "The manifests open and close no connection, but the test of recorded flows is incomplete."
	}
	if r.changes() {
		return "No connection with a port opens or closes, but other protocols do."
	}
	return "No connection opens or closes."
}

// diffParties is a set of parties in JSON: those of names, or with allExcept all others.
type diffParties struct {
	AllExcept bool     `json:"allExcept"`
	Names     []string `json:"names"`
}

func (r *diffReport) partiesOf(s policydiff.Set) diffParties {
	out := diffParties{AllExcept: 2*s.Len() > len(r.Peers) && r.environment == "" && !r.notAlone, Names: []string{}}
	for i := range r.Peers {
		if s.Has(i) != out.AllExcept {
			out.Names = append(out.Names, r.Peers[i].Name)
		}
	}
	return out
}

func (r *diffReport) json() (_ []byte, err error) {
	type (
		party struct {
			Name   string              `json:"name"`
			Kind   policydiff.PeerKind `json:"kind"`
			Change string              `json:"change,omitempty"`
		}
		ports struct {
			Protocol string `json:"protocol"`
			First    uint16 `json:"first"`
			Last     uint16 `json:"last"`
		}
		namedPort struct {
			Protocol string `json:"protocol"`
			Name     string `json:"name"`
		}
		change struct {
			Kind             policydiff.ChangeKind `json:"kind"`
			From             diffParties           `json:"from"`
			To               diffParties           `json:"to"`
			DNSName          string                `json:"dnsName,omitempty"`
			Ports            []ports               `json:"ports"`
			NamedPorts       []namedPort           `json:"namedPorts,omitempty"`
			ExceptNamedPorts []namedPort           `json:"exceptNamedPorts,omitempty"`
			If               string                `json:"if,omitempty"`
			Before           string                `json:"before,omitempty"`
			After            string                `json:"after,omitempty"`
			Environment      string                `json:"environment,omitempty"`
			MayBeReversedBy  []string              `json:"mayBeReversedBy,omitempty"`
		}
	)
	doc := struct {
		Differs    bool              `json:"differs"`
		Changes    []change          `json:"changes"`
		Undecided  []string          `json:"undecided"`
		Doubts     []json.RawMessage `json:"doubts"`
		Warnings   []string          `json:"warnings"`
		Unread     []string          `json:"unread,omitempty"`
		Opened     []string          `json:"portlessOpened,omitempty"`
		Closed     []string          `json:"portlessClosed,omitempty"`
		Parties    []party           `json:"parties"`
		Replay     json.RawMessage   `json:"replay,omitempty"`
		Violations []violation       `json:"violations,omitempty"`
		Edited     []string          `json:"changedAssertions,omitempty"`
	}{
		Violations: r.assertions.violations,
		Edited:     r.assertions.edited,
		Differs:    r.differs(),
		Changes:    []change{},
		Undecided:  []string{},
		Warnings:   append([]string{}, r.change.Warnings...),
	}
	for _, f := range r.undecided() {
		doc.Undecided = append(doc.Undecided, strings.TrimSuffix(f.Name+": "+f.Detail, ": "))
	}
	doc.Doubts, err = report.GapsJSON(r.report())
	if err != nil {
		return nil, err
	}
	doc.Opened, doc.Closed = r.portless()
	doc.Unread = r.unread()
	listed := map[string]bool{}
	for _, one := range r.all() {
		for _, p := range one.Peers {
			if one == r || !listed[p.Name] {
				doc.Parties, listed[p.Name] = append(doc.Parties, party{p.Name, p.Kind, changeOf(p)}), true
			}
		}
	}
	named := func(ports []policy.Port) (all []namedPort) {
		for _, p := range ports {
			all = append(all, namedPort{strings.ToLower(policy.ProtocolName(p.Protocol)), p.Name})
		}
		return all
	}
	add := func(r *diffReport, c policydiff.Change) {
		out := change{
			Kind: c.Kind, From: r.partiesOf(c.From), To: r.partiesOf(c.To), DNSName: c.Name, Before: c.Before, After: c.After, If: c.If,
			Ports: []ports{}, NamedPorts: named(c.Named), ExceptNamedPorts: named(c.ExceptNamed), Environment: r.environment,
		}
		out.MayBeReversedBy, _ = r.MayReverse(c, r.change.Unread)
		for _, p := range c.Ports {
			name := strings.ToLower(policy.ProtocolName(p.Protocol))
			if p.Protocol == policydiff.OtherProtocols {
				name = "other"
			}
			out.Ports = append(out.Ports, ports{name, p.First, p.Last})
		}
		doc.Changes = append(doc.Changes, out)
	}
	for _, one := range r.all() {
		for _, c := range one.Changes {
			add(one, c)
		}
	}
	if r.replay != nil {
		doc.Replay, err = pbjson.MarshalWhole(r.replay)
		if err != nil {
			return nil, err
		}
	}
	return json.Marshal(doc)
}
