package kubernetes

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	netutils "k8s.io/utils/net"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/podports"
	"github.com/varve-net/varve/log/eventpb"
)

// Annotations of static pods, which the kubelet starts from a file. For such a pod, the container runtime has
// another uid than the API server. These annotations have the runtime's uid.
const (
	mirrorAnnotation = "kubernetes.io/config.mirror"
	hashAnnotation   = "kubernetes.io/config.hash"
)

// workloadOf returns a pod with all labels that a policy could select it by; see withSelectedLabels. It is nil if
// the pod uses the node's network, or has ended.
func workloadOf(p *corev1.Pod) *eventpb.WorkloadSet {
	if p.Spec.HostNetwork || p.Spec.NodeName == "" || p.Status.Phase == corev1.PodSucceeded || p.Status.Phase == corev1.PodFailed {
		return nil
	}
	w := &eventpb.WorkloadSet{
		Ref: &eventpb.EndpointRef{Namespace: p.Namespace, Name: p.Name}, Uid: string(p.UID),
		Labels: ownLabels(p.Labels), ServiceAccount: cmp.Or(p.Spec.ServiceAccountName, "default"),
		Node: p.Spec.NodeName,
	}
	if p.Annotations[mirrorAnnotation] != "" {
		w.Uid = p.Annotations[hashAnnotation]
	}
	for _, port := range namedPortsOf(p) {
		w.NamedPorts = append(w.NamedPorts, &eventpb.NamedPort{Name: port.Name, Protocol: uint32(port.Protocol), Port: uint32(port.Port)})
	}
	return w
}

func namedPortsOf(p *corev1.Pod) []fsm.NamedPort {
	return podports.Named(containerPorts(p.Spec.Containers), containerPorts(p.Spec.InitContainers))
}

func containerPorts(containers []corev1.Container) []podports.Container {
	all := make([]podports.Container, len(containers))
	for i := range containers {
		if restart := containers[i].RestartPolicy; restart != nil {
			all[i].RestartPolicy = string(*restart)
		}
		for _, port := range containers[i].Ports {
			protocol := podports.Protocol(string(port.Protocol))
			all[i].Ports = append(all[i].Ports, fsm.NamedPort{Name: port.Name, Protocol: protocol, Port: uint16(port.ContainerPort)})
		}
	}
	return all
}

// addressesOf returns the addresses that a pod has so far.
func addressesOf(p *corev1.Pod) (out []netip.Addr) {
	for _, ip := range p.Status.PodIPs {
		out = appendIP(out, ip.IP)
	}
	return out
}

// appendIP appends the address in a text, if it has one. Like the API server, it accepts leading zeros.
func appendIP(to []netip.Addr, text string) []netip.Addr {
	if a, ok := netip.AddrFromSlice(netutils.ParseIPSloppy(text)); ok {
		return append(to, a.Unmap())
	}
	return to
}

// hostPortsOf returns how many host ports the runtime asks for. The kubelet gives it none of an init container or a sidecar.
func hostPortsOf(p *corev1.Pod) (n int) {
	for i := range p.Spec.Containers {
		for _, port := range p.Spec.Containers[i].Ports {
			if port.HostPort != 0 {
				n++
			}
		}
	}
	return n
}

// ownLabels removes the labels that only varve may give to a pod.
func ownLabels(all map[string]string) map[string]string {
	out := make(map[string]string, len(all))
	for k, v := range all {
		if !isPerPodLabel(k) || isSelectable(k) {
			out[k] = v
		}
	}
	return out
}

// isPerPodLabel tells whether a label may differ between pods of the same workload. With such labels, each pod
// would have its own identity. Cilium leaves out the same ones.
func isPerPodLabel(key string) bool {
	host, _, _ := strings.Cut(key, "/")
	return slices.Contains(perPodLabels, key) || strings.HasPrefix(key, "io.kubernetes") || strings.HasPrefix(key, "annotation.") ||
		host == blockHost || host == "kubernetes.io" || host == "k8s.io" || strings.HasSuffix(host, "beta.kubernetes.io")
}

var perPodLabels = []string{
	"pod-template-generation", "pod-template-hash", "controller-revision-hash", "controller-uid", "etcd_node",
	"statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index",
	"batch.kubernetes.io/job-completion-index", "batch.kubernetes.io/controller-uid",
}
