package connectivity

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

const (
	// runLabel has the id of the run that has made a namespace.
	runLabel  = "varve.net/connectivity-test"
	roleLabel = "role"
	nameLabel = "pod"
	// account is the ServiceAccount of the pods. That of a new namespace comes some time after it.
	account       = "test"
	testContainer = "test"
	// localSuffix ends the name of a server's second Service, which keeps the address of an external client.
	localSuffix = "-local"
	nobody      = 65534
)

func (r *run) namespaceObject() corev1.Namespace {
	labels := map[string]string{runLabel: r.id, "pod-security.kubernetes.io/enforce": "restricted"}
	return corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: r.namespace, Labels: labels}}
}

func (r *run) podObject(p *pod) corev1.Pod {
	agent := r.template.Containers[0]
	return corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: p.name, Labels: map[string]string{roleLabel: string(p.role), nameLabel: p.name}},
		Spec: corev1.PodSpec{
			NodeName:                      p.node.Name,
			Tolerations:                   []corev1.Toleration{{Operator: corev1.TolerationOpExists}},
			ImagePullSecrets:              r.template.ImagePullSecrets,
			ServiceAccountName:            account,
			AutomountServiceAccountToken:  new(false),
			RestartPolicy:                 corev1.RestartPolicyNever,
			TerminationGracePeriodSeconds: new(int64(1)),
			ActiveDeadlineSeconds:         new(int64(r.Timeout.Seconds()) + 1), // in case the command is killed
			SecurityContext: &corev1.PodSecurityContext{
				RunAsNonRoot:   new(true),
				RunAsUser:      new(int64(nobody)),
				RunAsGroup:     new(int64(nobody)),
				SeccompProfile: &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault},
			},
			Containers: []corev1.Container{{
				Name:                     testContainer,
				Image:                    agent.Image,
				ImagePullPolicy:          agent.ImagePullPolicy,
				Command:                  []string{"/varve", "connectivity", "serve", p.name},
				TerminationMessagePolicy: corev1.TerminationMessageFallbackToLogsOnError,
				Resources: corev1.ResourceRequirements{
					Requests: corev1.ResourceList{"cpu": resource.MustParse("10m"), "memory": resource.MustParse("32Mi")},
					Limits:   corev1.ResourceList{"memory": resource.MustParse("256Mi")},
				},
				SecurityContext: &corev1.SecurityContext{
					AllowPrivilegeEscalation: new(false),
					ReadOnlyRootFilesystem:   new(true),
					Capabilities:             &corev1.Capabilities{Drop: []corev1.Capability{"ALL"}},
				},
			}},
		},
	}
}

// serviceObject returns a Service for one pod, so that each connection has a known path. Only servers get a NodePort.
func serviceObject(p *pod) corev1.Service {
	s := corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: p.name},
		Spec: corev1.ServiceSpec{
			Selector:       map[string]string{nameLabel: p.name},
			IPFamilyPolicy: new(corev1.IPFamilyPolicyPreferDualStack),
			Ports: []corev1.ServicePort{
				{Name: "tcp", Protocol: corev1.ProtocolTCP, Port: servicePort, TargetPort: intstr.FromInt32(ProbePort)},
				{Name: "udp", Protocol: corev1.ProtocolUDP, Port: servicePort, TargetPort: intstr.FromInt32(ProbePort)},
			},
		},
	}
	if p.role == server {
		s.Spec.Type = corev1.ServiceTypeNodePort
	}
	return s
}

func localServiceObject(p *pod) corev1.Service {
	s := serviceObject(p)
	s.Name += localSuffix
	s.Spec.Ports = s.Spec.Ports[:1]
	s.Spec.ExternalTrafficPolicy = corev1.ServiceExternalTrafficPolicyLocal
	return s
}

// object is a part of a NetworkPolicy. Its Go types would add their whole API group to the binary.
type object = map[string]any

func selectRole(r role) object { return object{"matchLabels": object{roleLabel: r}} }

func policyObject(of role, direction, rulesField string, rules []object) object {
	return object{
		"metadata": object{"name": of},
		"spec":     object{"podSelector": selectRole(of), "policyTypes": []string{direction}, rulesField: rules},
	}
}

// ingressPolicy lets only the clients and some external addresses reach the servers.
func ingressPolicy(external []netip.Addr) object {
	peers := []object{{"podSelector": selectRole(client)}}
	for _, a := range external {
		peers = append(peers, object{"ipBlock": object{"cidr": netip.PrefixFrom(a, a.BitLen())}})
	}
	return policyObject(server, "Ingress", "ingress", []object{{"from": peers}})
}

// egressPolicy lets the clients reach only the servers, and the pods of the DNS Service, which may be nil.
func egressPolicy(dns *corev1.Service) object {
	rules := []object{{"to": []object{{"podSelector": selectRole(server)}}}}
	if dns != nil && len(dns.Spec.Selector) > 0 {
		var ports []object
		for _, p := range dns.Spec.Ports {
			ports = append(ports, object{"protocol": p.Protocol, "port": p.TargetPort})
		}
		rules = append(rules, object{"ports": ports, "to": []object{{
			"namespaceSelector": object{"matchLabels": object{corev1.LabelMetadataName: dns.Namespace}},
			"podSelector":       object{"matchLabels": dns.Spec.Selector},
		}}})
	}
	return policyObject(client, "Egress", "egress", rules)
}
