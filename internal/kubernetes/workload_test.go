package kubernetes

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

func podWithInitContainers() *corev1.Pod {
	port := func(name string, number int32) corev1.ContainerPort {
		return corev1.ContainerPort{Name: name, ContainerPort: number, HostPort: number, Protocol: corev1.ProtocolTCP}
	}
	return &corev1.Pod{Spec: corev1.PodSpec{
		NodeName:   "one",
		Containers: []corev1.Container{{Ports: []corev1.ContainerPort{port("http", 8080)}}},
		InitContainers: []corev1.Container{
			{Ports: []corev1.ContainerPort{port("http", 9000), port("metrics", 9001), port("setup", 9002)}},
			{Ports: []corev1.ContainerPort{port("http", 7000), port("metrics", 7001)}, RestartPolicy: new(corev1.ContainerRestartPolicyAlways)},
		},
	}}
}

func TestNamedPortsAreThoseOfTheAppAndItsSidecars(t *testing.T) {
	t.Parallel()
	p := podWithInitContainers()
	got := map[string]uint32{}
	for _, port := range workloadOf(p).NamedPorts {
		got[port.Name] = port.Port
	}
	if want := "map[http:8080 metrics:7001]"; fmt.Sprint(got) != want {
		t.Errorf("policies see the ports %v, want %s", got, want)
	}

	s := new(corev1.Service)
	for _, name := range []string{"http", "metrics", "setup"} {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: name, Protocol: corev1.ProtocolTCP, TargetPort: intstr.FromString(name)})
	}
	clear(got)
	for _, port := range slicePorts(s, p) {
		got[port.Name] = *port.Port
	}
	if want := "map[http:8080 metrics:7001]"; fmt.Sprint(got) != want {
		t.Errorf("a proposed Service has the ports %v, want %s", got, want)
	}
}

// The kubelet gives the runtime no host port of an init container, not even of a sidecar.
func TestInitContainersHaveNoHostPorts(t *testing.T) {
	t.Parallel()
	if got := hostPortsOf(podWithInitContainers()); got != 1 {
		t.Errorf("the pod has %d host ports, want 1", got)
	}
}
