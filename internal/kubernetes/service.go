package kubernetes

import (
	"encoding/json"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	servicesResource = schema.GroupVersionResource{Version: "v1", Resource: "services"}
	slicesResource   = schema.GroupVersionResource{Group: "discovery.k8s.io", Version: "v1", Resource: "endpointslices"}
)

// apiServerSlice is the EndpointSlice with the addresses of the API servers. An API server removes its address when
// it stops. varve ignores it if the last address is removed, since it needs this service to find the API
// server again.
const apiServerSlice = "default/kubernetes"

// objectOf converts an object to the type that package servicespec uses.
func objectOf[T any](o *unstructured.Unstructured) (*T, error) {
	text, err := json.Marshal(o.Object)
	if err != nil {
		return nil, err
	}
	out := new(T)
	return out, json.Unmarshal(text, out)
}

// serviceAddresses returns the addresses of a Service, also if varve cannot convert it.
func serviceAddresses(s *service.Service) (all []netip.Addr) {
	for _, text := range slices.Concat(s.Spec.ClusterIPs, s.Spec.ExternalIPs) {
		all = appendIP(all, text)
	}
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		all = appendIP(all, ingress.IP)
	}
	return all
}

func (f *Follower) services(reports *reporter) kind {
	refOf := func(name string) fsm.ServiceRef {
		namespace, name, _ := strings.Cut(name, "/")
		return fsm.ServiceRef{Namespace: namespace, Name: name}
	}
	return kind{
		name: servicesResource.Resource, lister: f.Client.lister(servicesResource), order: byClaim,
		read: func(object any) *desired {
			o, ok := object.(*unstructured.Unstructured)
			if !ok {
				return nil
			}
			w := &desired{object: reports.object(servicesResource, o)}
			ref := fsm.ServiceRef{Namespace: o.GetNamespace(), Name: o.GetName()}
			w.service = ref
			w.object.inLog = func() bool { _, ok := f.Log.View().Service(ref); return ok }
			w.object.withoutAddress, w.closesAll = withoutAddressSince(o), closesAll(o.GetAnnotations())
			s, err := objectOf[service.Service](o)
			if err == nil {
				w.families, w.addresses = s.Spec.IPFamilies, serviceAddresses(s)
				var set *eventpb.ServiceSet
				set, err = service.FromKubernetes(s)
				w.event = &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}}
			}
			if err != nil {
				w.event = nil
				w.object.markInvalid(err.Error())
				return w
			}
			f.readBalancer(w, o)
			return w
		},
		namesInLog: names(fsm.View.Services, func(x *fsm.Service) (string, bool) { return x.Ref.String(), vip.FromKubernetes(x.Set) }),
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			ref := refOf(name)
			old, ok := view.Service(ref)
			w = f.fitLabels(view, servicesResource.Resource, name, w)
			var set *eventpb.ServiceSet
			switch {
			case w == nil && ok && vip.FromKubernetes(old.Set):
				return &eventpb.Event{Payload: &eventpb.Event_ServiceDeleted{ServiceDeleted: &eventpb.ServiceDeleted{Ref: old.Set.Ref}}}
			case w == nil:
			case w.object.invalid == "":
				set = f.serviceFor(view, w.event.GetServiceSet())
			case ok && vip.FromKubernetes(old.Set):
				set = closedService(old, w)
			}
			if set == nil || view.SameService(set) {
				return nil
			}
			return &eventpb.Event{Payload: &eventpb.Event_ServiceSet{ServiceSet: set}}
		},
	}
}

func (f *Follower) slices(reports *reporter) kind {
	deleted := func(ref *eventpb.BackendsRef) *eventpb.Event {
		return &eventpb.Event{Payload: &eventpb.Event_BackendsDeleted{BackendsDeleted: &eventpb.BackendsDeleted{Ref: ref}}}
	}
	return kind{
		name: slicesResource.Resource, lister: f.Client.lister(slicesResource),
		read: func(object any) *desired {
			o, ok := object.(*unstructured.Unstructured)
			if !ok {
				return nil
			}
			of := fsm.ServiceRef{Namespace: o.GetNamespace(), Name: o.GetLabels()["kubernetes.io/service-name"]}
			var list *eventpb.BackendsChanged
			s, err := objectOf[service.EndpointSlice](o)
			if err == nil {
				list, err = service.SliceFromKubernetes(s)
			}
			if err != nil {
				w := &desired{object: reports.object(slicesResource, o), service: of}
				ref := fsm.BackendsRef{Namespace: o.GetNamespace(), Name: o.GetName()}
				w.object.inLog = func() bool { _, ok := f.Log.View().BackendList(ref); return ok }
				w.object.markInvalid(err.Error())
				return w
			}
			if list == nil || o.GetLabels()[labelSliceOwner] == managedByValue {
				return nil
			}
			e := &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: list}}
			return &desired{headless: s.Headless(), service: of, event: e}
		},
		namesInLog: func(view fsm.View) iter.Seq[string] {
			return names(fsm.View.BackendLists, func(l *fsm.BackendList) (string, bool) {
				x, ok := view.Service(fsm.ServiceRef{Namespace: l.Ref.Namespace, Name: l.Service})
				return l.Ref.String(), l.Cluster() == "" && (!ok || vip.FromKubernetes(x.Set))
			})(view)
		},
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			namespace, slice, _ := strings.Cut(name, "/")
			old, ok := view.BackendList(fsm.BackendsRef{Namespace: namespace, Name: slice})
			if w != nil && w.headless {
				// A headless service matters only to other clusters. So its backends are recorded only if it
				// is global.
				if x, known := view.Service(fsm.ServiceRef{Namespace: namespace, Name: w.event.GetBackendsChanged().Service}); !known || !x.Global() {
					w = nil
				}
			}
			ref := &eventpb.BackendsRef{Namespace: namespace, Name: slice}
			switch {
			case name == apiServerSlice && ok && (w == nil || w.event != nil && len(w.event.GetBackendsChanged().Changed) == 0):
				return nil
			case w == nil && ok:
				return deleted(ref)
			case w == nil, w.event == nil:
				return nil
			case ok && old.Service != w.event.GetBackendsChanged().Service:
				return deleted(ref) // the follower then compares the slice again
			}
			if diff := view.BackendsDiff(w.event.GetBackendsChanged()); diff != nil {
				return &eventpb.Event{Payload: &eventpb.Event_BackendsChanged{BackendsChanged: diff}}
			}
			return nil
		},
	}
}
