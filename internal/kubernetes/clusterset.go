package kubernetes

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

var (
	exportsResource = schema.GroupVersionResource{Group: "multicluster.x-k8s.io", Version: "v1alpha1", Resource: "serviceexports"}
	importsResource = schema.GroupVersionResource{Group: "multicluster.x-k8s.io", Version: "v1alpha1", Resource: "serviceimports"}
)

// Labels of the objects that varve creates for services of other clusters.
const (
	labelManagedBy     = "app.kubernetes.io/managed-by"
	labelSliceOwner    = "endpointslice.kubernetes.io/managed-by"
	labelSourceCluster = "multicluster.kubernetes.io/source-cluster"
	managedByValue     = "varve-clustermesh"
)

// exports is the kind ServiceExport: services that other clusters may use.
func (f *Follower) exports() kind {
	refOf := func(name string) fsm.ServiceRef {
		namespace, name, _ := strings.Cut(name, "/")
		return fsm.ServiceRef{Namespace: namespace, Name: name}
	}
	return kind{
		name: exportsResource.Resource, lister: f.Client.lister(exportsResource), optional: true,
		read: func(object any) *desired {
			o, ok := object.(*unstructured.Unstructured)
			if !ok {
				return nil
			}
			return &desired{event: &eventpb.Event{Payload: &eventpb.Event_ServiceExported{ServiceExported: &eventpb.ServiceExported{
				Ref: &eventpb.ServiceRef{Namespace: o.GetNamespace(), Name: o.GetName()}, SinceUnixNs: o.GetCreationTimestamp().UnixNano(),
			}}}}
		},
		namesInLog: names(fsm.View.Exports, func(x *fsm.Export) (string, bool) { return x.Ref.String(), x.Cluster == "" }),
		change: func(view fsm.View, name string, w *desired) *eventpb.Event {
			old, ok := view.Export(refOf(name))
			if f.local.names[refOf(name).Namespace] {
				w = nil
			}
			switch {
			case w == nil && ok:
				return &eventpb.Event{Payload: &eventpb.Event_ServiceUnexported{ServiceUnexported: &eventpb.ServiceUnexported{Ref: old.Set.Ref}}}
			case w == nil, ok && old.SinceNS == w.event.GetServiceExported().SinceUnixNs:
				return nil
			}
			return payload(w)
		},
	}
}

const (
	// writeEvery is how often the writer checks for a new revision in the log.
	writeEvery = 500 * time.Millisecond
	// writeRetry is how long to wait after an error.
	writeRetry = 5 * time.Second
	// resyncInterval is how often all objects are written again, in case somebody has changed them.
	resyncInterval = 5 * time.Minute
)

// writer creates objects in Kubernetes for the services of connected clusters: ServiceImports, their
// services, and EndpointSlices for headless services. It also writes the status of ServiceExports.
type writer struct {
	*Follower
	services *source
	// written has the JSON of each object after its last write; nil if that is unknown.
	written map[object][]byte
	// synced finds the services that get EndpointSlices with the backends of other clusters.
	synced *index.Index[fsm.Service]
}

// object names an object of Kubernetes, or its status.
type object struct {
	schema.GroupVersionResource
	namespace, name, subresource string
}

// write updates these objects when the log changes, until ctx ends.
func (f *Follower) write(ctx context.Context, services, slices *source) {
	var w *writer
	var began time.Time
	var at log.Revision
	var seen uint64 // changes of services
	for ; ctx.Err() == nil; timing.Sleep(ctx, writeEvery) {
		view := f.Log.View()
		if w == nil || time.Since(began) > resyncInterval {
			next, err := f.newWriter(ctx, services, w)
			if err != nil {
				f.Logger.Debug("cannot list the objects for services of other clusters", "error", err)
				timing.Sleep(ctx, writeRetry) // the loop checks ctx
				continue
			}
			w, began, at = next, time.Now(), 0
		}
		changes := services.changes() // the log does not have the IP families
		if view.Revision() == at && changes == seen || !services.ready() {
			continue
		}
		recheckHeadlessSlices(slices, view)
		if err := w.reconcile(ctx, view); err != nil && ctx.Err() == nil {
			f.Logger.Warn("cannot update the objects for services of other clusters; trying again", "error", err)
			timing.Sleep(ctx, writeRetry) // the loop checks ctx
			continue
		}
		at, seen = view.Revision(), changes
	}
}

// recheckHeadlessSlices compares the EndpointSlices of headless services with the log again, after such a
// service became global or stopped to be global.
func recheckHeadlessSlices(slices *source, view fsm.View) {
	var changed []string
	slices.eachIn(headlessSlices, func(name string, w *desired) {
		list := w.event.GetBackendsChanged()
		x, ok := view.Service(fsm.ServiceRef{Namespace: list.Ref.Namespace, Name: list.Service})
		if _, has := view.BackendList(fsm.BackendsRef{Namespace: list.Ref.Namespace, Name: list.Ref.Name}); has != (ok && x.Global()) {
			changed = append(changed, name)
		}
	})
	if len(changed) > 0 {
		slices.markDirty(changed)
	}
}

func (f *Follower) newWriter(ctx context.Context, services *source, before *writer) (*writer, error) {
	w := &writer{f, services, map[object][]byte{}, index.Services(syncsSlices)}
	if before != nil {
		for o, text := range before.written {
			if o.subresource != "" {
				w.written[o] = text // writing it again would give its conditions a new time
			}
		}
	}
	for resource, label := range map[schema.GroupVersionResource]string{
		// EndpointSlices that Kubernetes makes for our services have the services' labels. They are excluded
		// by labelSliceOwner.
		servicesResource: labelManagedBy, importsResource: labelManagedBy, slicesResource: labelSliceOwner,
	} {
		list, err := f.Client.objects.Resource(resource).List(ctx, metav1.ListOptions{LabelSelector: label + "=" + managedByValue})
		if err != nil {
			return nil, err
		}
		for _, o := range list.Items {
			w.written[object{resource, o.GetNamespace(), o.GetName(), ""}] = nil
		}
	}
	return w, nil
}

// reconcile writes the objects that differ from the last write.
func (w *writer) reconcile(ctx context.Context, view fsm.View) error {
	wanted := map[object]map[string]any{}
	for i := range clusterset.Imports(view) {
		w.imported(view, i, wanted)
	}
	for x := range view.Exports() {
		if x.Cluster == "" {
			wanted[object{exportsResource, x.Ref.Namespace, x.Ref.Name, "status"}] = map[string]any{"status": map[string]any{"conditions": conditions(view, x)}}
		}
	}
	for _, x := range w.synced.In(view) {
		w.slices(view, x, wanted)
	}
	var errs []error
	// A status comes after its object.
	for _, o := range slices.SortedFunc(maps.Keys(wanted), func(a, b object) int { return strings.Compare(a.subresource, b.subresource) }) {
		content := wanted[o]
		if _, ok := view.Namespace(o.namespace); !ok {
			delete(wanted, o) // the service is not shared between the clusters
			continue
		}
		text, err := json.Marshal(content)
		if err == nil && !bytes.Equal(text, w.written[o]) {
			if err = w.put(ctx, o, content); err == nil {
				w.written[o] = text
			} else if o.subresource != "" && apierrors.IsNotFound(err) {
				err = nil // the user has just deleted the object, or it could not be written
			}
		}
		errs = append(errs, err)
	}
	for o := range w.written {
		if wanted[o] != nil {
			continue
		}
		if o.subresource == "" {
			if err := w.Client.objects.Resource(o.GroupVersionResource).Namespace(o.namespace).Delete(ctx, o.name, metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
				errs = append(errs, err)
				continue
			}
		}
		delete(w.written, o)
	}
	return errors.Join(errs...)
}

func (w *writer) put(ctx context.Context, o object, content map[string]any) error {
	at := w.Client.objects.Resource(o.GroupVersionResource).Namespace(o.namespace)
	if o.subresource != "" {
		if status, ok := content["status"].(map[string]any); ok {
			if all, ok := status["conditions"].([]any); ok {
				content = map[string]any{"status": map[string]any{"conditions": withTransitionTime(all)}}
			}
		}
		patch, err := json.Marshal(content)
		if err == nil {
			_, err = at.Patch(ctx, o.name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: userAgent}, o.subresource)
		}
		return err
	}
	all := map[string]any{"apiVersion": o.GroupVersion().String()}
	for k, v := range content {
		all[k] = v
	}
	_, err := at.Apply(ctx, o.name, &unstructured.Unstructured{Object: all}, metav1.ApplyOptions{FieldManager: userAgent, Force: true})
	if apierrors.IsInvalid(err) && o.GroupVersionResource == servicesResource {
		// Kubernetes does not allow a service with an address to become headless, or the opposite. So delete
		// it; it is created again.
		return errors.Join(err, at.Delete(ctx, o.name, metav1.DeleteOptions{}))
	}
	return err
}

// withTransitionTime returns the conditions with the current time as the time of their change.
func withTransitionTime(conditions []any) (out []any) {
	for _, c := range conditions {
		next := map[string]any{"lastTransitionTime": metav1.Now().UTC().Format(time.RFC3339)}
		if c, ok := c.(map[string]any); ok {
			for k, v := range c {
				next[k] = v
			}
		}
		out = append(out, next)
	}
	return out
}

func metadata(o object, labels map[string]any) map[string]any {
	labels[labelManagedBy] = managedByValue
	return map[string]any{"name": o.name, "namespace": o.namespace, "labels": labels}
}

// imported adds to wanted the ServiceImport for an exported service, and a service for the backends in all
// clusters. Kubernetes gives that service an address, which the ServiceImport also gets.
func (w *writer) imported(view fsm.View, i *clusterset.Import, wanted map[object]map[string]any) {
	set := i.Service
	derived := object{servicesResource, i.Ref.Namespace, set.Ref.Name, ""}
	spec := map[string]any{"ports": ports(set.Ports, true)}
	importSpec := map[string]any{"ports": ports(set.Ports, false), "type": "ClusterSetIP"}
	if len(set.Selector) > 0 {
		spec["selector"] = set.Selector
	}
	if set.Headless {
		spec["clusterIP"], importSpec["type"] = "None", "Headless"
	}
	if set.AffinitySeconds > 0 {
		for _, to := range []map[string]any{spec, importSpec} {
			to["sessionAffinity"] = "ClientIP"
			to["sessionAffinityConfig"] = map[string]any{"clientIP": map[string]any{"timeoutSeconds": set.AffinitySeconds}}
		}
	}
	as := service.ToKubernetes(set)
	if as.Spec.InternalTrafficPolicy != "" {
		spec["internalTrafficPolicy"] = as.Spec.InternalTrafficPolicy
	}
	if as.Spec.TrafficDistribution != "" {
		spec["trafficDistribution"] = as.Spec.TrafficDistribution
	}
	spec["publishNotReadyAddresses"] = set.PublishNotReady
	if set.Ipv4FromPool && set.Ipv6FromPool {
		spec["ipFamilyPolicy"] = "PreferDualStack"
	}
	// Kubernetes copies these labels to the EndpointSlices that it makes for the service.
	m := metadata(derived, map[string]any{clusterset.LabelService: i.Ref.Name, labelSourceCluster: w.Cluster})
	m["annotations"] = set.Annotations
	wanted[derived] = map[string]any{"kind": "Service", "metadata": m, "spec": spec}

	var clusters []any
	for _, name := range i.Clusters {
		if name == "" {
			name = w.Cluster
		}
		clusters = append(clusters, map[string]any{"cluster": name})
	}
	if x, ok := view.Service(fsm.ServiceRef{Namespace: i.Ref.Namespace, Name: set.Ref.Name}); ok && len(x.ClusterIPs) > 0 {
		var ips []any
		for _, a := range x.ClusterIPs {
			ips = append(ips, a.String())
		}
		importSpec["ips"] = ips
	} else if !set.Headless {
		return // Kubernetes has not given it an address yet
	}
	at := object{importsResource, i.Ref.Namespace, i.Ref.Name, ""}
	wanted[at] = map[string]any{"kind": "ServiceImport", "metadata": metadata(at, map[string]any{}), "spec": importSpec}
	at.subresource = "status"
	wanted[at] = map[string]any{"status": map[string]any{"clusters": clusters}}
}

func ports(of []*eventpb.ServicePort, targets bool) []any {
	out := []any{}
	for _, p := range of {
		port := map[string]any{"port": p.Port, "protocol": service.ProtocolName(p.Protocol)}
		if p.Name != "" {
			port["name"] = p.Name
		}
		if p.AppProtocol != "" {
			port["appProtocol"] = p.AppProtocol
		}
		switch {
		case targets && p.TargetName != "":
			port["targetPort"] = p.TargetName
		case targets && p.TargetPort != 0:
			port["targetPort"] = p.TargetPort
		}
		out = append(out, port)
	}
	return out
}

// conditions returns the status conditions of a ServiceExport.
func conditions(view fsm.View, x *fsm.Export) []any {
	condition := func(kind string, is bool, reason, message string) any {
		status := metav1.ConditionFalse
		if is {
			status = metav1.ConditionTrue
		}
		return map[string]any{"type": kind, "status": string(status), "reason": reason, "message": message}
	}
	said, reason, message := clusterset.Describe(view, x)
	out := []any{condition("Valid", said != nil, reason, message)}
	if said == nil {
		return append(out, condition("Ready", false, "Failed", message), condition("Conflict", false, "NoConflicts", ""))
	}
	var reasons, messages []string
	if i, ok := clusterset.ImportOf(view, x.Ref); ok {
		for _, c := range i.Conflicts {
			if !slices.Contains(reasons, c.Reason) {
				reasons = append(reasons, c.Reason)
			}
			messages = append(messages, c.Message)
		}
	}
	if len(reasons) == 0 {
		reasons = []string{"NoConflicts"}
	}
	return append(out, condition("Ready", true, "Exported", ""), condition("Conflict", len(messages) > 0, strings.Join(reasons, ","), strings.Join(messages, "; ")))
}

// syncsSlices tells whether to create EndpointSlices for a service's backends in other clusters. The DNS of
// Kubernetes needs them for headless services.
func syncsSlices(x *fsm.Service) bool {
	said := x.Set.Annotations["service.cilium.io/global-sync-endpoint-slices"]
	return x.Global() && (said == "true" || x.Set.Headless && said != "false")
}

// maxSlice is how many endpoints Kubernetes allows in one EndpointSlice.
const maxSlice = 1000

// slices adds the EndpointSlices with a service's backends in other clusters, for the IP families that the service has.
func (w *writer) slices(view fsm.View, x *fsm.Service, wanted map[object]map[string]any) {
	var families []string
	if s := w.services.wanted(x.Ref.String()); s != nil {
		families = s.families
	}
	for l := range view.BackendListsOf(x.Ref) {
		if l.Cluster() == "" {
			continue
		}
		byFamily := map[string][]any{}
		for b := range view.BackendsIn(l.Ref) {
			family := "IPv4"
			if b.Addr.Is6() {
				family = "IPv6"
			}
			if len(families) > 0 && !slices.Contains(families, family) {
				continue
			}
			endpoint := map[string]any{
				"addresses": []any{b.Addr.String()}, "conditions": map[string]any{"ready": b.Usable(), "serving": b.Serving, "terminating": b.Terminating},
			}
			if b.Hostname != "" {
				endpoint["hostname"] = b.Hostname
			}
			byFamily[family] = append(byFamily[family], endpoint)
		}
		var ports []any
		for _, p := range l.Ports {
			ports = append(ports, map[string]any{"name": p.Name, "protocol": service.ProtocolName(uint32(p.Protocol)), "port": p.Port})
		}
		for family, endpoints := range byFamily {
			for n := 0; len(endpoints) > 0; n++ {
				some := endpoints[:min(len(endpoints), maxSlice)]
				endpoints = endpoints[len(some):]
				sum := sha256.Sum256(fmt.Appendf(nil, "%s %s %d", l.Ref.Name, family, n))
				at := object{slicesResource, x.Ref.Namespace, fmt.Sprintf("%s-%x", x.Ref.Name, sum[:6]), ""}
				labels := map[string]any{"kubernetes.io/service-name": x.Ref.Name, labelSliceOwner: managedByValue, labelSourceCluster: l.Cluster()}
				if clusterset.IsDerived(x) {
					labels[clusterset.LabelService] = x.Set.Labels[clusterset.LabelService]
				}
				if x.Set.Headless {
					labels["service.kubernetes.io/headless"] = ""
				}
				wanted[at] = map[string]any{"kind": "EndpointSlice", "metadata": metadata(at, labels), "addressType": family, "endpoints": some, "ports": ports}
			}
		}
	}
}
