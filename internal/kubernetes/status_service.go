package kubernetes

import (
	"bytes"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/vip"
	"github.com/varve-net/varve/log/eventpb"
)

// conditionSatisfied is Cilium's condition of a Service that asks pools for addresses.
const conditionSatisfied = "cilium.io/IPAMRequestSatisfied"

// readBalancer completes what the log should have of a Service with all that concerns its addresses from pools.
func (f *Follower) readBalancer(w *desired, o *unstructured.Unstructured) {
	set := w.event.GetServiceSet()
	w.created, w.claim = o.GetCreationTimestamp().Time, claimOf(set)
	own := slices.ContainsFunc(o.GetManagedFields(), func(m metav1.ManagedFieldsEntry) bool {
		return m.Manager == userAgent && m.FieldsV1 != nil && bytes.Contains(m.FieldsV1.GetRawBytes(), []byte(conditionSatisfied))
	})
	isBalancer := set.Type == eventpb.ServiceType_LOAD_BALANCER
	if !isBalancer && !own {
		return
	}
	if isBalancer && f.Edge.NeedsClass && set.Annotations[vip.KeyClass] == "" {
		set.Annotations[vip.KeyClass] = classNone
	}
	var status corev1.ServiceStatus
	fields, _ := o.Object["status"].(map[string]any)
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(fields, &status) // the API server has checked their form
	w.status = statusOf(servicesResource, o)
	w.status.ingress, w.status.ownCondition = status.LoadBalancer.Ingress, own
}

// ofService sets the addresses and the condition of a Service. It changes nothing if pools have never had to do with it.
func (u *statusUpdate) ofService(view fsm.View) {
	x, ok := view.Service(fsm.ServiceRef{Namespace: u.namespace, Name: u.name})
	if !ok {
		return
	}
	switch a := x.Allocation; {
	case a != nil && a.Reason != "":
		u.set(conditionSatisfied, metav1.ConditionFalse, a.Reason, a.Message)
	case a != nil && len(a.Pooled) > 0:
		u.set(conditionSatisfied, metav1.ConditionTrue, "satisfied", "")
	case u.ownCondition, a != nil && len(a.Released) > 0:
		u.remove(conditionSatisfied)
	}
	if x.Allocation == nil {
		return
	}
	if ingress, changed := ingressWith(u.ingress, x.LoadBalancerIPs); changed {
		u.fields["loadBalancer"], u.changed = map[string]any{"ingress": ingress}, true
	}
}

// ingressWith returns the entries of a Service's status with exactly these addresses. Host names stay, and so do the
// addresses of proxies, which nodes do not serve.
func ingressWith(present []corev1.LoadBalancerIngress, addresses []netip.Addr) (out []corev1.LoadBalancerIngress, changed bool) {
	missing := slices.Clone(addresses)
	for _, entry := range present {
		a, err := netip.ParseAddr(entry.IP)
		switch a = a.Unmap(); {
		case err != nil, entry.IPMode != nil && *entry.IPMode == corev1.LoadBalancerIPModeProxy:
		case slices.Contains(addresses, a):
			missing = slices.DeleteFunc(missing, func(m netip.Addr) bool { return m == a })
		default:
			entry.IP, entry.IPMode, changed = "", nil, true
			if entry.Hostname == "" {
				continue
			}
		}
		out = append(out, entry)
	}
	for _, a := range missing {
		out, changed = append(out, corev1.LoadBalancerIngress{IP: a.String()}), true
	}
	return out, changed
}

// lackOfAddress says why a load balancer lacks an address, and what to do. It returns "" if it lacks none, or may
// still get one from another controller.
func (f *Follower) lackOfAddress(w *desired, now time.Time) string {
	since := w.object.withoutAddress
	overdue := !since.IsZero() && now.Sub(since) >= addressWithin
	if !overdue && (w.status == nil || w.status.resource != servicesResource) {
		return ""
	}
	x, inLog := f.Log.View().Service(fsm.ServiceRef{Namespace: w.object.ref.Namespace, Name: w.object.ref.Name})
	const lacks = "this LoadBalancer has no address"
	switch {
	case !inLog: // it has another finding
		return ""
	case x.Allocation != nil && x.Allocation.Reason != "":
		return "this LoadBalancer lacks an address: " + x.Allocation.Message
	case !overdue:
		return ""
	case len(x.LoadBalancerIPs) > 0:
		return fmt.Sprintf("this LoadBalancer has the address %s, but varve cannot write its status; the log of the agent on %s says why",
			x.LoadBalancerIPs[0], f.Node)
	case x.Set.Annotations[vip.KeyClass] == classNone:
		return lacks + "; with defaultLBServiceIPAM=none, pools serve only the classes " + vip.ClassL2 + " and " + vip.ClassBGP
	case !vip.HasClass(x.Set, vip.ClassL2, vip.ClassBGP):
		return fmt.Sprintf("%s; install the load balancer controller for its class %q", lacks, x.Set.Annotations[vip.KeyClass])
	case !x.Balanced():
		return lacks + "; pools do not serve the Services of another proxy"
	case !f.Edge.Pools:
		return lacks + "; set the Helm value enableLBIPAM=true and apply a CiliumLoadBalancerIPPool, or install another load balancer controller"
	}
	return lacks + "; apply a CiliumLoadBalancerIPPool, or install the load balancer controller of your cloud"
}
