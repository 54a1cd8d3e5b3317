package audit

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/api/findingpb"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

const servicePrefix = "service:"

// broken is a link that fails, with the answer that says why.
type broken struct {
	*varvev1.BrokenLink
	question    *varvev1.WhyRequest
	why         *varvev1.WhyResponse
	askedNS     int64
	firstNS     int64                  // the first failure in the period
	cause       *varvev1.AuditEvent    // nil: no change is known to be behind it
	used        *varvev1.AuditEvidence // says whether the client has used the link
	follows     bool                   // why lacks evidence; another link with the same cause has it
	uninspected bool                   // see [examiner.wasUninspected]
	others      []*varvev1.BrokenLink  // see [broken.links]
	stalls      bool                   // a connection has hung
	untilMended bool                   // it has failed until a connection worked again, also when its client did not try
	replaced    bool                   // see [examiner.missesSuccessor]
}

func newBroken(l *varvev1.LinkHistory, r *varvev1.FailureRun, req *varvev1.WhyRequest, why *varvev1.WhyResponse, atNS int64) *broken {
	b := &broken{question: req, why: why, askedNS: atNS, used: why.Evidence}
	b.BrokenLink = &varvev1.BrokenLink{
		From:       workload.NameOf(r.Client),
		To:         cmp.Or(workload.NameOf(r.Server), r.Address),
		Port:       req.Port,
		Refusal:    r.Refusal,
		LastUnixNs: r.LastUnixNs,
		Server:     workload.NameOf(r.Server),
		Denied:     isDenied(why),
	}
	if i := slices.IndexFunc(why.Sides, func(s *varvev1.AuditSide) bool { return !s.Allowed }); i >= 0 && b.Denied {
		b.DeniedBy = why.Sides[i].Direction
	}
	if why.From.GetEndpoint() == "" && why.From.GetNode() != "" {
		b.From = "node:" + why.From.Node
	}
	if partial, ok := finding.First[finding.Partial](finding.Decode(why.Findings...)); ok {
		b.Partial = finding.Encode(partial)[0]
	}
	switch {
	case isLookup(l) && verdict.NameOfService(verdict.ServiceAbove(l.To)) == l.To+".":
		b.To = servicePrefix + verdict.ServiceAbove(l.To).String()
	case len(r.Services) > 0:
		b.To, b.Port = dialledEnd(l, r.Services[0])
	case why.Service != nil:
		b.To = servicePrefix + why.Service.Name
	case r.Server == "" && why.To.GetEndpoint() == "" && why.To.GetNode() != "":
		b.To = "node:" + why.To.Node
	case r.Server == "" && r.Name != "":
		b.To = r.Name
	}
	if causes := why.Diagnosis.GetCauses(); len(causes) > 0 && why.Diagnosis.Finding == string(FindingBroken) {
		b.cause = causes[0]
	} else if isDenied(why) {
		b.cause = why.Flip.GetEvent()
	}
	b.SinceUnixNs = cmp.Or(b.since(), r.FromUnixNs)
	if b.cause == nil && !isDenied(why) && b.SinceUnixNs < why.Evidence.GetFromUnixNs()+longestRemission {
		b.SinceUnixNs = min(b.SinceUnixNs, r.FromUnixNs) // the evidence does not go back far enough
	}
	if r.Silent {
		b.LastUnixNs = b.SinceUnixNs
	}
	return b
}

func dialledEnd(l *varvev1.LinkHistory, x *varvev1.DialledService) (to, port string) {
	return servicePrefix + x.Name, convert.PortText(uint8(l.Protocol), uint16(x.Port))
}

// count takes the runs of the link since it broke.
func (b *broken) count(l *varvev1.LinkHistory, runs []*varvev1.FailureRun) {
	b.Attempts, b.firstNS = attemptsOf(runs), runs[0].FromUnixNs
	b.stalls = slices.ContainsFunc(runs, hasStalls)
	for _, r := range runs {
		for _, x := range r.Services {
			if to, port := dialledEnd(l, x); to != b.To || port != b.Port {
				other := &varvev1.BrokenLink{From: b.From, To: to, Port: port, Attempts: x.Attempts, Server: b.Server, Refusal: b.Refusal}
				b.others = append(b.others, other)
			}
		}
	}
}

// links returns the link, and one for each further service through which the client has failed at the same backends.
func (b *broken) links() []*varvev1.BrokenLink {
	for _, l := range b.others {
		l.Open, l.LastUnixNs = b.Open, b.LastUnixNs
		l.SinceUnixNs, l.UntilUnixNs = b.SinceUnixNs, b.UntilUnixNs
		l.Denied, l.DeniedBy = b.Denied, b.DeniedBy
		b.Attempts -= min(l.Attempts, b.Attempts)
	}
	return append([]*varvev1.BrokenLink{b.BrokenLink}, b.others...)
}

// isDelayed reports whether another CNI drops the link, but may only be late. b may be nil.
func (b *broken) isDelayed() bool {
	return b != nil && finding.Has(finding.Decode(b.why.Findings...), finding.CNIStillDrops)
}

// explainsSilence reports whether the client would fail without a flow, or its node has lost the server's.
func (b *broken) explainsSilence() bool {
	lostService := b.why.Reason == string(verdict.ResultNoService) || b.why.Reason == string(verdict.ResultNoBackend)
	return lostService || b.why.Evidence.GetFinding() == string(Unreachable)
}

// since returns when the link broke; 0 if the answer does not know.
func (b *broken) since() int64 {
	flip := b.why.Flip
	switch {
	case isDenied(b.why) && flip.GetBefore() == Allowed.String():
		return flip.TimeUnixNs
	case b.cause != nil: // the flip of a new pod is later
		return b.cause.TimeUnixNs
	}
	return b.why.Evidence.GetFailingSinceUnixNs()
}

// workedBefore reports whether this client has used the link before it broke. first is the first run since then.
func (b *broken) workedBefore(l *varvev1.LinkHistory, first *varvev1.FailureRun) bool {
	answered := l.FirstAnsweredUnixNs != 0 && l.FirstAnsweredUnixNs < b.LastUnixNs
	if first.Silent || isLookup(l) { // their nodes report only such links
		return true
	}
	onlyLogKnows := b.used.GetWorkedUnixNs() == 0 || b.Refusal != nil // evidence is about all requests
	if l.Request == neverWorked {
		return b.uninspected
	}
	if !isDenied(b.why) {
		return !onlyLogKnows || answered || b.cause != nil
	}
	if !onlyLogKnows {
		return true
	}
	// Clients outside share a link, and records of Hubble or of datagrams have no replies.
	wasAllowed := b.why.Diagnosis.GetFinding() == string(FindingBroken) || b.why.Flip.GetBefore() == Allowed.String()
	passed := l.AllowedUnixNs != 0 && l.AllowedUnixNs < b.SinceUnixNs && first.FromUnixNs >= b.SinceUnixNs-outageClockSlack
	hasName := len(b.why.Diagnosis.GetNames()) > 0 // the client has known other addresses by it
	return wasAllowed && slices.Contains([]bool{answered, passed, hasName}, true)
}

// isDeliberate reports whether somebody's change is behind the failures, and not a report about pods or names.
func (b *broken) isDeliberate() bool {
	topic, _, _ := strings.Cut(b.cause.GetStream(), "/")
	isFact := slices.Contains([]string{"", "endpoint", "backends", "dns"}, topic)
	return !isFact || (topic == "endpoint" && b.kind() == "policy")
}

// failingNS returns [varvev1.Outage.FailingUnixNs]. A denial by somebody's change is an outage from its first attempt on.
func (b *broken) failingNS() int64 {
	if b.Denied && b.isDeliberate() && b.Attempts > 0 {
		return min(max(b.firstNS, b.SinceUnixNs), b.askedNS)
	}
	return b.askedNS
}

// lasts reports whether the failures are more than pods cause that come and go.
func (b *broken) lasts(l *varvev1.LinkHistory, untilNS int64) bool {
	length := b.LastUnixNs - b.SinceUnixNs
	switch {
	case b.kind() == "address": // a monitor needs some time to learn that a pod is gone
		least := monitorLag
		if b.replaced || !isDenied(b.why) {
			least = 2 * minLength
		}
		return b.Attempts > minAttempts && length >= least
	case b.Attempts == 0: // its node has waited long enough
		return true
	case b.isDeliberate():
		return true
	case b.Open && l.LastAnsweredUnixNs < b.LastUnixNs:
		length = untilNS - b.SinceUnixNs
	case b.untilMended:
		length = b.UntilUnixNs - b.SinceUnixNs
	case !b.Open: // it was open for a moment after its last failure
		length = min(b.UntilUnixNs, b.LastUnixNs+shortPause) - b.SinceUnixNs
	}
	isNoChance := b.Attempts >= minAttempts || b.stalls || isDenied(b.why)
	return length >= minLength && isNoChance
}

// kind returns [varvev1.Outage.Kind].
func (b *broken) kind() string {
	if b.deadNode() != "" {
		return "node"
	}
	switch verdict.Result(b.why.Reason) {
	case verdict.ResultNoEndpoint:
		return "address"
	case verdict.ResultNoService, verdict.ResultNoPort, verdict.ResultNoBackend, verdict.ResultNoLocalBackend,
		verdict.ResultSourceRange, verdict.ResultNotAnnounced:
		return "service"
	case verdict.ResultLockdown, verdict.ResultNotEncrypted:
		return "node"
	}
	switch found := EvidenceFinding(b.why.Evidence.GetFinding()); {
	case isDenied(b.why):
		return "policy"
	case found == DNS:
		return "dns"
	case found == OldAddress:
		return "address"
	case b.place().Kind == string(finding.NodeFirewall):
		return "firewall"
	case found == Dropped:
		return "node"
	case found == Stalled:
		return "transfer"
	case found == Stranger, b.cause != nil:
		return "service"
	case len(b.place().Nodes) > 1:
		return "network"
	}
	return "server"
}

// place returns where an allowed connection ends. For a lookup that fails, it is where the query does.
func (b *broken) place() *findingpb.Finding {
	place := new(findingpb.Finding)
	for all := finding.Decode(b.why.Findings...); len(all) > 0; {
		f := all[0]
		all = all[1:]
		dns, isDNS := f.(finding.DNSFault)
		if _, isShare := f.(finding.Partial); isShare || (!isDNS && finding.PartOf(f) != finding.Failure) {
			continue
		}
		place, all = finding.Message(f), dns.Because
	}
	return place
}

// deadNode returns the node whose death has broken the link, or "".
func (b *broken) deadNode() string {
	if node, ok := strings.CutPrefix(b.cause.GetStream(), "condition/"); ok {
		return node
	}
	if place := b.place(); place.Kind == string(finding.NodeDead) {
		return place.Nodes[0]
	}
	return ""
}

// causeKey is equal for the links that one cause may have broken. suspects says how likely each node is to be at fault.
func (b *broken) causeKey(suspects map[string]int) string {
	if node := b.deadNode(); node != "" {
		return "node " + node
	}
	if pod, ok := strings.CutPrefix(b.cause.GetStream(), "endpoint/"); ok {
		return "pods of " + workload.NameOf(pod)
	}
	if b.cause != nil {
		return fmt.Sprint(b.cause.Revision)
	}
	place := b.place()
	if _, err := netip.ParseAddr(place.Server); err == nil && len(place.Nodes) == 0 { // a load balancer has many servers
		return "at " + place.Server + " " + place.Port
	}
	if len(place.Nodes) == 0 {
		return "at " + cmp.Or(workload.NameOf(cmp.Or(place.Server, place.Subject)), b.To)
	}
	node := slices.MaxFunc(place.Nodes, func(a, b string) int { return cmp.Or(cmp.Compare(suspects[a], suspects[b]), cmp.Compare(a, b)) })
	if b.why.Evidence.GetFinding() == string(Dropped) {
		return place.Reason + " at " + node
	}
	return "node " + node
}
