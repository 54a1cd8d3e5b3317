package states

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/verdict"
	"github.com/varve-net/varve/verdict/finding"
)

// The code in gaps*.go says where the log of a cluster with Kubernetes lacks an object, and where a recorder cannot know what the
// cluster's CNI does with a connection (ADR 137).

// GapsAbout returns how a recorder has judged an answer. At most one finding is a gap.
func GapsAbout(ctx context.Context, p *past.Past, a *verdict.Answer, askedNS int64) []finding.Finding {
	view, err := p.View(ctx, a.Revision)
	if err != nil {
		return finding.Of(finding.Gap{Kind: finding.UnknownKinds, Detail: err.Error()})
	}
	if gaps := append(MissedObjects(ctx, p, a.Revision, askedNS), GapsTouching(ctx, p, view, a)...); len(gaps) > 0 {
		return finding.Of(gaps[0])
	}
	d := new(recorded.CNIProfile)
	noteAt(ctx, p, view.StreamRevision("note/"+recorded.NoteCNIProfile), d)
	cni := finding.CNI{Kind: finding.CNIProfile, Name: d.Name, Detail: d.String()}
	if d.Enforces == recorded.No {
		cni.Kind, cni.Detail = finding.EnforcesNothing, strings.Join(append([]string{d.Source}, d.Settings...), ", ")
	}
	all := finding.Of(cni)
	answers := withRelated(view, a)
	if others := foreign(ctx, p, view, answers); others != nil {
		own := finding.OwnPolicies{Outcome: map[bool]string{true: Allowed, false: Denied}[a.Allowed()]}
		return slices.Concat(all, others, finding.Of(own))
	}
	if d.Unread != "" {
		return append(all, finding.Gap{Kind: finding.UnreadSettings, Name: d.Name, Detail: d.Unread})
	}
	gaps := append(enforcementGaps(view, d, answers), otherPath(view, d, a)...)
	var labels []finding.Finding
	for _, b := range answers {
		for _, r := range readingsOf(view, d, b) {
			gaps = append(gaps, r.gap()...)
			labels = slices.Concat(labels, r.hostPod(), r.ignoredLabel())
		}
	}
	gaps = append(gaps, ciliumGaps(view, d, answers)...)
	found := append(finding.Of(gaps...), labels...)
	return append(all, found[:min(len(found), 1)]...)
}

const dnsPort = 53

// clusterDNS is the Service at which pods look up names.
var clusterDNS = fsm.ServiceRef{Namespace: "kube-system", Name: "kube-dns"}

// withRelated returns an answer, that for the DNS query which it needs, and those for their backends.
func withRelated(view fsm.View, a *verdict.Answer) []*verdict.Answer {
	all := []*verdict.Answer{a}
	if a.Name != nil && a.From.Endpoint != nil {
		q := verdict.Question{From: a.From, To: verdict.Party{Service: clusterDNS}, Protocol: policy.ProtoUDP, Port: dnsPort, Lookups: a.Lookups}
		if query, err := verdict.Reach(view, verdict.Projected(view), q); err == nil { // the cluster may lack that Service
			all = append(all, query)
		}
	}
	for _, b := range slices.Clone(all) {
		if b.Service != nil {
			all = append(all, b.Service.Backends...)
		}
	}
	return all
}

// noteAt decodes the note of a revision, and returns its event and time. The event is nil if the log lacks it.
func noteAt(ctx context.Context, p *past.Past, at log.Revision, content any) (*eventpb.Event, int64) {
	if at <= p.Oldest() {
		return nil, 0
	}
	r, err := p.Record(ctx, at)
	if err != nil {
		return nil, 0
	}
	e, err := log.Unmarshal(r.Event)
	if err != nil || json.Unmarshal([]byte(e.GetNote().GetJson()), content) != nil {
		return nil, 0
	}
	return e, r.TimeNS
}

// lookAhead is how many later records may lie before the first change that was found late.
const lookAhead = 64

// MissedObjects returns a gap if a change that was found after a revision may have happened before a time.
func MissedObjects(ctx context.Context, p *past.Past, at log.Revision, askedNS int64) (why []finding.Gap) {
	last := min(at+lookAhead, p.Newest())
	if at >= last {
		return nil
	}
	_ = p.Log.Read(ctx, at+1, last, func(r log.Record) error { // the question itself reports damage
		e, err := log.Unmarshal(r.Event)
		switch earliest := e.GetEarliestUnixNs(); {
		case why != nil || earliest == 0 || earliest >= askedNS:
		case earliest == recorded.BeforeTheLog:
			why = []finding.Gap{{Kind: finding.NotListed}}
		default:
			why = []finding.Gap{{Kind: finding.MissedChanges, Revisions: []log.Revision{r.Revision}, TimeNS: earliest, UntilNS: r.TimeNS}}
		}
		return err
	})
	return why
}

// unjudged returns the content of the note [recorded.NoteUnjudged] that holds in a View; nil if none does.
func unjudged(ctx context.Context, p *past.Past, view fsm.View) (byKey map[string]string) {
	if !recorded.HasUnjudged(view) {
		return nil
	}
	if e, _ := noteAt(ctx, p, view.StreamRevision("note/"+recorded.NoteUnjudged), &byKey); e == nil {
		return map[string]string{"": "an object whose note the log has deleted"}
	}
	return byKey
}

// GapsTouching returns a gap if an object that varve does not serve may change an answer.
func GapsTouching(ctx context.Context, p *past.Past, view fsm.View, a *verdict.Answer) []finding.Gap {
	objects := unjudged(ctx, p, view)
	if objects == nil {
		return nil
	}
	ends := []recorded.End{endOf(a.From), endOf(a.To)}
	if a.Service != nil {
		ends = append(ends, recorded.End{Service: a.Service.Ref})
	}
	for _, b := range verdict.Backends(a) {
		ends = append(ends, endOf(b.To))
	}
	for _, end := range ends {
		if found := recorded.Touching(view, objects, end); found != "" {
			return []finding.Gap{{Kind: finding.Unjudged, Detail: found}}
		}
	}
	return nil
}

func endOf(p verdict.Party) recorded.End {
	end := recorded.End{Addr: p.Addr, Service: p.Service}
	if p.Endpoint != nil {
		end.Pod = p.Endpoint.Ref
	}
	if p.Node != nil {
		end.Node = p.Node.Name
	}
	return end
}

// LackingObjects returns a gap if the log lacks a pod or a Service of one of some names, because varve does not serve it.
func LackingObjects(ctx context.Context, p *past.Past, view fsm.View, names ...fsm.EndpointRef) []finding.Gap {
	objects := unjudged(ctx, p, view)
	for _, ref := range names {
		if found := cmp.Or(objects[recorded.PodKey(ref)], objects[recorded.ServiceKey(fsm.ServiceRef(ref))]); found != "" {
			return []finding.Gap{{Kind: finding.Unjudged, Detail: found}}
		}
	}
	return nil
}

// GapsNear returns a gap for each object that varve does not serve, and that may matter to the policies of the namespaces
// which a function accepts. A pod, a node or a Service may be a peer of any. The gap has the object's namespace, if any.
func GapsNear(ctx context.Context, p *past.Past, view fsm.View, matters func(namespace string) bool) (all []finding.Gap) {
	objects := unjudged(ctx, p, view)
	for _, key := range slices.Sorted(maps.Keys(objects)) {
		namespace := key
		if strings.Contains(key, "/") {
			namespace = ""
		}
		if matters(namespace) {
			all = append(all, finding.Gap{Kind: finding.Unjudged, Detail: objects[key], Namespace: namespace})
		}
	}
	named := map[string]bool{}
	for n := range recorded.ForeignPolicies(view) {
		isNew := !n.Deleted && !named[n.Namespace]
		if isNew && n.Kind != recorded.LocalRedirect && matters(n.Namespace) {
			named[n.Namespace] = true
			all = append(all, finding.Gap{Kind: finding.Unjudged, Detail: n.String(), Namespace: n.Namespace})
		}
	}
	return all
}
