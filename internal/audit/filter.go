package audit

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/workload"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// recordFilter skips the records that cannot change the answer to a question in some span of revisions. It lists what
// may be skipped, so a kind of event that it does not know makes a search slow, never wrong. A policy of a namespace
// selects only endpoints of that namespace (policy.Compile), and of a peer only labels, named ports and address matter.
//
//	all records           1,000,000
//	  not skipped             a few thousand   <- folded into an excerpt
//	    that touch a party      a few hundred  <- judged
type recordFilter struct {
	endpoints  []fsm.EndpointRef
	streams    map[string]bool // streams of the endpoints
	dns        map[string]bool // streams of the addresses that the endpoints learn
	namespaces map[string]bool // of the endpoints and services
	// dnsTerms, if not nil, restricts the DNS answers: one must contain one of these texts.
	dnsTerms [][]byte
	// services are those that the client may dial. Any endpoint in their namespaces may become a backend.
	services          map[fsm.ServiceRef]bool
	serviceNamespaces map[string]bool
	// redirected are those of these namespaces that have local redirects.
	redirected map[string]bool
	// addrs are the addresses that may be a party, but for those of selected backends. names are the DNS names that may be.
	addrs map[netip.Addr]bool
	names []string
	// workloads, if not nil, are those of the endpoints. All their endpoints matter.
	workloads map[string]bool
	// named are the services that policies have as peers. Only hasObject looks at them.
	named []*policy.Services
	// credentials says that the question is about a cluster port, which tokens and certificates open.
	credentials bool
	// toNode says that the destination may be a node that is given by its name.
	toNode bool
	// noRules says that policies and backends do not matter.
	noRules bool
}

func newRecordFilter(endpoints []fsm.EndpointRef) *recordFilter {
	f := &recordFilter{
		streams:           map[string]bool{},
		dns:               map[string]bool{},
		namespaces:        map[string]bool{},
		services:          map[fsm.ServiceRef]bool{},
		serviceNamespaces: map[string]bool{},
		redirected:        map[string]bool{},
		addrs:             map[netip.Addr]bool{},
	}
	for _, ref := range endpoints {
		f.addEndpoint(ref)
	}
	return f
}

func (f *recordFilter) addEndpoint(ref fsm.EndpointRef) {
	if !f.hasEndpoint(ref) {
		f.endpoints = append(f.endpoints, ref)
		f.streams[endpointStreams+ref.String()], f.dns[dnsStreams+ref.String()], f.namespaces[ref.Namespace] = true, true, true
	}
}

func (f *recordFilter) hasEndpoint(ref fsm.EndpointRef) bool {
	return f.streams[endpointStreams+ref.String()]
}

func (f *recordFilter) addService(ref fsm.ServiceRef) {
	f.services[ref], f.serviceNamespaces[ref.Namespace], f.namespaces[ref.Namespace] = true, true, true
}

// withoutRules makes the filter skip all policies and backends, too.
func (f *recordFilter) withoutRules() *recordFilter {
	f.noRules = true
	return f
}

// maySelect reports whether a policy can select one of the endpoints, or a node.
func (f *recordFilter) maySelect(ref policy.Ref) bool {
	return !f.noRules && (!policy.KindNamespaced(ref.Kind) || f.namespaces[ref.Namespace])
}

const (
	endpointStreams = "endpoint/"
	dnsStreams      = "dns/"
)

// maxSearched is the highest number of names or addresses that are searched in an event. With more, decoding is cheaper.
const maxSearched = 16

var slash = []byte("/")

// matches reports whether the filter keeps a record.
func (f *recordFilter) matches(r *log.Record) bool {
	if r.Outcome != log.OutcomeApplied {
		return false
	}
	stream := log.PeekStream(r.Event)
	if bytes.HasPrefix(stream, []byte(dnsStreams)) {
		return f.mayAddAddress(r.Event) &&
			(f.dnsTerms == nil || slices.ContainsFunc(f.dnsTerms, func(b []byte) bool { return bytes.Contains(r.Event, b) }))
	}
	return f.matchesStream(stream)
}

// hasObject reports whether the object of a stream may change the answer.
func (f *recordFilter) hasObject(stream string) bool {
	if name, ok := strings.CutPrefix(stream, "service/"); ok {
		ref := fsm.ServiceRef(fsm.ParseEndpointRef(name))
		return f.services[ref] || slices.ContainsFunc(f.named, func(s *policy.Services) bool {
			return (s.Namespace == "" || s.Namespace == ref.Namespace) && (s.Labels != nil || s.Name == ref.Name)
		})
	}
	return f.matchesStream([]byte(stream))
}

func (f *recordFilter) matchesStream(stream []byte) bool {
	kind, subject, _ := bytes.Cut(stream, slash)
	switch string(kind) {
	case "endpoint":
		namespace, _, _ := bytes.Cut(subject, slash)
		return f.streams[string(stream)] || f.serviceNamespaces[string(namespace)] ||
			f.workloads != nil && f.namespaces[string(namespace)] && f.workloads[workload.NameOf(string(subject))]
	case "namespace":
		return f.namespaces[string(subject)]
	case "policy": // KIND/NAMESPACE/NAME, or KIND/NAME for the whole cluster
		_, subject, _ = bytes.Cut(subject, slash)
		namespace, _, namespaced := bytes.Cut(subject, slash)
		return !f.noRules && (!namespaced || f.namespaces[string(namespace)])
	case "backends", "checks":
		return !f.noRules
	case "note":
		return len(f.redirected) > 0 && recorded.IsRedirectStream(string(stream))
	case "credential":
		return f.credentials
	case "session":
		return false
	}
	return true
}

// mayAddAddress reports whether an event may say that one of the endpoints learned an address.
func (f *recordFilter) mayAddAddress(event []byte) bool {
	stream := log.PeekStream(event)
	subject, ok := bytes.CutPrefix(stream, []byte(dnsStreams))
	if !ok || bytes.IndexByte(subject, '/') >= 0 {
		return f.dns[string(stream)]
	}
	// The stream is about all endpoints of a node. With many endpoints, decoding it is cheaper than searching it.
	return len(f.endpoints) > maxSearched || slices.ContainsFunc(f.endpoints, func(ref fsm.EndpointRef) bool { return bytes.Contains(event, []byte(ref.Name)) })
}

// excerpt returns the part of a View that the question needs.
func (f *recordFilter) excerpt(view fsm.View) *fsm.State {
	refs := slices.Clone(f.endpoints)
	sibling := func(ref fsm.EndpointRef) bool {
		return f.workloads != nil && f.namespaces[ref.Namespace] && f.workloads[workload.NameOf(ref.String())]
	}
	for namespace := range f.namespaces {
		hasBackends := f.serviceNamespaces[namespace]
		if !hasBackends && len(f.workloads) == 0 {
			continue
		}
		for e := range view.EndpointsIn(namespace) {
			if hasBackends || sibling(e.Ref) {
				refs = append(refs, e.Ref)
			}
		}
		for w := range view.WorkloadsIn(namespace) {
			if hasBackends || sibling(w.Ref) {
				refs = append(refs, w.Ref)
			}
		}
	}
	for cluster := range view.RemoteClusters() {
		for namespace := range f.serviceNamespaces { // backends in other clusters are in the namespace of the same name
			for e := range view.EndpointsIn(cluster.Name + "/" + namespace) {
				refs = append(refs, e.Ref)
			}
		}
	}
	return view.Excerpt(refs, f.maySelect)
}

// harmless reports whether a record, which has changed one View into another, has left the answer as it was. Like
// matches, it lists what may be skipped.
func (f *recordFilter) harmless(r *log.Record, was, is fsm.View, ends *traits) bool {
	kind, _, _ := bytes.Cut(log.PeekStream(r.Event), slash)
	switch string(kind) {
	case "endpoint", "namespace", "policy", "service", "backends", "checks": // the journal has all that these change
	case "restore":
		if !restoresOnlyPolicies(r) {
			return false
		}
	default:
		return false
	}
	changes, known := is.ChangesSince(was)
	return known && !slices.ContainsFunc(changes, func(c fsm.Change) bool {
		if c.Kind == fsm.ChangePolicy && ends.keepsEssence(was, is, c.Policy()) {
			return false
		}
		return !f.foreign(c, was) || !f.foreign(c, is)
	})
}

// restoresOnlyPolicies reports whether a record is a whole apply, revert or restore that has no other objects.
func restoresOnlyPolicies(r *log.Record) bool {
	e, err := log.Unmarshal(r.Event)
	restored := e.GetObjectsRestored()
	if err != nil || restored == nil || restored.Parts > 0 {
		return false
	}
	return !slices.ContainsFunc(restored.Objects, func(o *eventpb.Object) bool { return !strings.HasPrefix(o.Stream, "policy/") })
}

// foreign reports whether a row has nothing to do with the question in a View.
func (f *recordFilter) foreign(c fsm.Change, view fsm.View) bool {
	switch c.Kind {
	case fsm.ChangeIdentity, fsm.ChangeNamespace: // they matter only if an endpoint changes too
		return true
	case fsm.ChangeEndpoint, fsm.ChangeName:
		e, ok := view.Endpoint(c.Endpoint())
		return !ok || !f.hasEndpoint(e.Ref) && !f.redirected[e.Ref.Namespace] && !f.isBackend(view, e.IPv4) && !f.isBackend(view, e.IPv6)
	case fsm.ChangePolicy:
		return !f.selects(view, c.Policy())
	case fsm.ChangeService:
		return !f.services[c.Service()] && c.Service() != apiService
	case fsm.ChangeBackend:
		ref, _ := c.Backend()
		l, ok := view.BackendList(ref)
		return !ok || !f.services[l.ServiceRef()] && l.ServiceRef() != apiService
	case fsm.ChangeAnnouncer, fsm.ChangeCondition:
		return len(f.services) == 0
	default:
		return false
	}
}

// apiService is the service whose backends belong to the entity kube-apiserver.
var apiService = fsm.ServiceRef{Namespace: "default", Name: "kubernetes"}

func (f *recordFilter) isBackend(view fsm.View, addr netip.Addr) bool {
	for l := range view.BackendsAt(addr) {
		if f.services[l.ServiceRef()] {
			return true
		}
	}
	return false
}

// selects reports whether a policy may select a party. Only then can a change of the policy change a verdict.
func (f *recordFilter) selects(view fsm.View, ref policy.Ref) bool {
	p, ok := view.Policy(ref)
	if !ok || !policy.KindNamespaced(ref.Kind) || f.serviceNamespaces[ref.Namespace] {
		return ok // it may select a node or a backend
	}
	for _, at := range f.endpoints {
		e, ok := view.Endpoint(at)
		if !ok {
			continue
		}
		id, ok := view.Identity(e.Identity)
		if ok && slices.ContainsFunc(p.Policy.Specs, func(spec policy.Spec) bool { return spec.Selects(id.Labels) }) {
			return true
		}
	}
	return false
}
