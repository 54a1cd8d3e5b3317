package kubernetes

import (
	"context"
	"fmt"
	"maps"
	"reflect"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/podports"
	"github.com/varve-net/varve/internal/service"
	"github.com/varve-net/varve/log/eventpb"
)

func (p *proposer) proposeService(ctx context.Context) error {
	k := p.services(new(reporter))
	stream := "service/" + p.name()
	e := k.change(p.view, p.name(), p.read(k))
	if e.GetServiceDeleted() != nil {
		p.add(&eventpb.Object{Kind: "service", Stream: stream})
	}
	set := e.GetServiceSet()
	if set == nil {
		return nil
	}
	value := &eventpb.ServiceObject{Set: set, Allocation: &eventpb.Allocation{Reported: set.LoadBalancerIps}}
	had := p.view.Object("service", stream).GetService().GetAllocation()
	value.Allocation.Pooled = had.GetPooled()
	value.Allocation.Released = had.GetReleased()
	p.add(&eventpb.Object{Kind: "service", Stream: stream, Value: &eventpb.Object_Service{Service: value}})
	if p.out.Problem != "" {
		return nil
	}
	return p.proposeBackends(ctx)
}

// proposeBackends replaces the EndpointSlices of a Service by those that Kubernetes' controller would write.
func (p *proposer) proposeBackends(ctx context.Context) error {
	next, err := objectOf[corev1.Service](p.next)
	if err != nil {
		return fmt.Errorf("service %s: %w", p.name(), err)
	}
	if len(next.Spec.Selector) == 0 || next.Spec.Type == corev1.ServiceTypeExternalName {
		return nil // the controller leaves its slices alone
	}
	if p.old != nil {
		old, err := objectOf[corev1.Service](p.old)
		if err != nil {
			return fmt.Errorf("service %s: %w", p.name(), err)
		}
		if sameBackends(&old.Spec, &next.Spec) {
			return nil
		}
	}
	// The log lacks some labels, the pods in a node's network, and whether a pod is ready.
	var pods corev1.PodList
	request := p.Client.core.Get().Namespace(next.Namespace).Resource(podsName).Param("resourceVersion", "0")
	if err := request.Param("labelSelector", labels.Set(next.Spec.Selector).String()).Do(ctx).Into(&pods); err != nil {
		return fmt.Errorf("pods of service %s: %w", p.name(), err)
	}
	for l := range p.view.BackendListsOf(fsm.ServiceRef{Namespace: next.Namespace, Name: next.Name}) {
		if l.Cluster() == "" && !l.Ref.Selected() {
			p.add(&eventpb.Object{Kind: "backend-list", Stream: "backends/" + l.Ref.String()})
		}
	}
	for _, slice := range slicesOf(next, pods.Items) {
		list, err := service.SliceFromKubernetes(slice)
		if err != nil {
			return fmt.Errorf("pods of service %s: %w", p.name(), err)
		}
		stream := "backends/" + next.Namespace + "/" + slice.Metadata.Name
		p.add(&eventpb.Object{Kind: "backend-list", Stream: stream, Value: &eventpb.Object_Backends{Backends: list}})
	}
	return nil
}

// sameBackends reports whether two versions of a Service get the same EndpointSlices.
func sameBackends(a, b *corev1.ServiceSpec) bool {
	samePort := func(x, y corev1.ServicePort) bool {
		return x.Name == y.Name && x.Protocol == y.Protocol && x.TargetPort == y.TargetPort
	}
	samePods := maps.Equal(a.Selector, b.Selector) && a.PublishNotReadyAddresses == b.PublishNotReadyAddresses
	return samePods && slices.EqualFunc(a.Ports, b.Ports, samePort) && slices.Equal(a.IPFamilies, b.IPFamilies)
}

// slicesOf returns an EndpointSlice for each IP family and set of ports that the pods of a Service have.
func slicesOf(s *corev1.Service, pods []corev1.Pod) (all []*service.EndpointSlice) {
	for i := range pods {
		pod := &pods[i]
		if pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed {
			continue
		}
		ports := slicePorts(s, pod)
		for _, address := range addressesOf(pod) {
			family := corev1.IPv4Protocol
			if address.Is6() {
				family = corev1.IPv6Protocol
			}
			if !slices.Contains(s.Spec.IPFamilies, family) {
				continue
			}
			at := slices.IndexFunc(all, func(x *service.EndpointSlice) bool {
				return x.AddressType == string(family) && reflect.DeepEqual(x.Ports, ports)
			})
			if at < 0 {
				at = len(all)
				all = append(all, &service.EndpointSlice{AddressType: string(family), Ports: ports})
				all[at].Metadata.Namespace = s.Namespace
				all[at].Metadata.Name = fmt.Sprintf("%s-proposed-%d", s.Name, at)
				all[at].Metadata.Labels = map[string]string{"kubernetes.io/service-name": s.Name}
			}
			all[at].Endpoints = append(all[at].Endpoints, sliceEndpoint(s, pod, address.String()))
		}
	}
	return all
}

// slicePorts leaves out each port whose target has a name that the pod lacks.
func slicePorts(s *corev1.Service, pod *corev1.Pod) (all []service.SlicePort) {
	for _, port := range s.Spec.Ports {
		target := port.TargetPort.IntVal
		if port.TargetPort.Type == intstr.String {
			target = namedPort(pod, port.TargetPort.StrVal, port.Protocol)
		}
		if target > 0 {
			all = append(all, service.SlicePort{Name: port.Name, Protocol: string(port.Protocol), Port: new(uint32(target))})
		}
	}
	return all
}

// namedPort returns 0 if a pod has no such port.
func namedPort(pod *corev1.Pod, name string, protocol corev1.Protocol) int32 {
	for _, port := range namedPortsOf(pod) {
		if port.Name == name && port.Protocol == podports.Protocol(string(protocol)) {
			return int32(port.Port)
		}
	}
	return 0
}

func sliceEndpoint(s *corev1.Service, pod *corev1.Pod, address string) service.Endpoint {
	serving := slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
	terminating := pod.DeletionTimestamp != nil
	e := service.Endpoint{Addresses: []string{address}, NodeName: pod.Spec.NodeName}
	e.Conditions.Ready = new(s.Spec.PublishNotReadyAddresses || (serving && !terminating))
	e.Conditions.Serving = &serving
	e.Conditions.Terminating = &terminating
	return e
}
