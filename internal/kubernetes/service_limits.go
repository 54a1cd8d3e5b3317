package kubernetes

import (
	"maps"
	"net/netip"
	"strings"

	"google.golang.org/protobuf/proto"
	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// closesAll reports whether a Service with these annotations may want its cluster IP closed, too.
func closesAll(annotations map[string]string) bool {
	return annotations[vip.AnnotationType]+annotations[vip.AnnotationNode]+annotations[vip.AnnotationNodeSelector] != ""
}

// closedService returns what the log should have of an invalid Service: its previous version, which may admit more
// clients, with its addresses closed. Deleting it would release them, and would empty the rules that deny its backends.
func closedService(old *fsm.Service, w *desired) *eventpb.ServiceSet {
	set, closed, what := proto.CloneOf(old.Set), vip.ClosedOutside, "the previous version is served only at its cluster IP: "
	if w.closesAll {
		closed, what = vip.ClosedAll, "no node serves this Service: "
	}
	if w.object.inLog != nil {
		w.object.inLog = nil // the message says what is in force
		w.object.markInvalid(what + w.object.invalid)
	}
	if old.Set.Annotations[vip.KeyClosed] == closed {
		return nil
	}
	set.Annotations = withAnnotation(set.Annotations, vip.KeyClosed, closed)
	return set
}

func withAnnotation(annotations map[string]string, key, value string) map[string]string {
	out := map[string]string{}
	maps.Copy(out, annotations)
	out[key] = value
	return out
}

// serviceFor returns what the log should have of a valid Service in a view.
func (f *Follower) serviceFor(view fsm.View, set *eventpb.ServiceSet) *eventpb.ServiceSet {
	if f.local.names[set.Ref.Namespace] && (&fsm.Service{Set: set}).Global() {
		set = proto.CloneOf(set)
		set.Annotations = withAnnotation(set.Annotations, "service.cilium.io/global", "false")
	}
	if limits := vip.LimitsOf(set); limits.Deny && !view.Corrected(fsm.CorrectionServiceLimits) {
		// Older nodes would admit exactly the clients that the list denies. So they get the list of all others.
		var denied []netip.Prefix
		for _, text := range set.SourceRanges {
			denied = append(denied, netip.MustParsePrefix(text)) // the conversion has written them
		}
		set = proto.CloneOf(set)
		set.Annotations, set.SourceRanges = withAnnotation(set.Annotations, vip.AnnotationRangesPolicy, "allow"), nil
		for _, p := range limits.Admitted(denied) {
			set.SourceRanges = append(set.SourceRanges, p.String())
		}
		if len(set.SourceRanges) == 0 { // an empty list admits all
			set.SourceRanges = []string{"255.255.255.255/32"}
		}
	}
	return set
}

// limitFindings says why the limits or the forwarding mode of a Service are not in force as they are written.
func limitFindings(view fsm.View, w *desired) []finding {
	set := w.event.GetServiceSet()
	if set == nil {
		return nil
	}
	limits := vip.LimitsOf(set)
	limitsExternalIPs := len(set.SourceRanges) > 0 && len(set.ExternalIps) > 0
	needsCorrection := limits.Nodes != "" || len(limits.Closed()) > 0 || limitsExternalIPs
	switch {
	case needsCorrection && !view.Corrected(fsm.CorrectionServiceLimits):
		return []finding{{
			problemIgnored, w.object.ref,
			"this Service is served more widely than it says, until all nodes know the correction service-limits; upgrade them",
		}}
	case limits.Err != nil:
		return []finding{{problemRefused, w.object.ref, "closed are its " + strings.Join(limits.Closed(), ", ") + ": " + limits.Err.Error()}}
	}
	switch mode, err := vip.ForwardingMode(set); {
	case err != nil:
		return []finding{{problemIgnored, w.object.ref, "the mode of the nodes applies: " + err.Error()}}
	case mode == vip.ModeDSR && !view.Corrected(fsm.CorrectionDirectServerReturn):
		return []finding{{
			problemIgnored, w.object.ref,
			"this Service has no direct server return until all nodes know the correction direct-server-return; upgrade them",
		}}
	}
	return nil
}

// annotationGlobal on a Namespace says whether it takes part in connected clusters.
const annotationGlobal = "clustermesh.cilium.io/global"

func isLocal(n *corev1.Namespace) bool {
	value, ok := n.Annotations[annotationGlobal]
	return ok && !strings.EqualFold(value, "true")
}

// localNamespaces are those whose services are neither global nor exported.
type localNamespaces struct {
	source *source
	seen   uint64 // changes of source
	names  map[string]bool
}

// findLocalNamespaces updates f.local. After a change, all Services and ServiceExports are compared again.
func (f *Follower) findLocalNamespaces(sources []*source) {
	namespaces := sourceNamed(sources, "namespaces")
	seen := namespaces.changes()
	if f.local.source == namespaces && f.local.seen == seen {
		return
	}
	before := f.local.names
	f.local = localNamespaces{namespaces, seen, map[string]bool{}}
	namespaces.eachIn(unsharedNamespaces, func(name string, _ *desired) { f.local.names[name] = true })
	if maps.Equal(before, f.local.names) {
		return
	}
	for _, s := range sources {
		if s.name == servicesResource.Resource || s.name == exportsResource.Resource {
			s.each(func(name string, _ *desired) { s.dirty[name] = true }) // each holds the lock
		}
	}
}

// localFinding says what varve lacks for a local namespace.
func localFinding(name string) finding {
	return finding{
		problemIgnored, corev1.ObjectReference{APIVersion: "v1", Kind: "Namespace", Name: name},
		annotationGlobal +
			": its Services are neither global nor exported, but connected clusters still know its pods; keep them out with a policy",
	}
}
