package servicespec

// The types below have all fields that Kubernetes writes, because people apply what kubectl
// has printed. Fields that varve does not use have the type ignored.

type ignored = any

// Service is a v1 Service of Kubernetes.
type Service struct {
	APIVersion string        `json:"apiVersion" yaml:"apiVersion"`
	Kind       string        `json:"kind" yaml:"kind"`
	Metadata   Metadata      `json:"metadata" yaml:"metadata"`
	Spec       ServiceSpec   `json:"spec" yaml:"spec"`
	Status     ServiceStatus `json:"status,omitzero" yaml:"status,omitempty"`
}

// Metadata has the name, labels and annotations of an object.
type Metadata struct {
	Name        string            `json:"name" yaml:"name"`
	Namespace   string            `json:"namespace,omitempty" yaml:"namespace,omitempty"`
	Labels      map[string]string `json:"labels,omitempty" yaml:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty" yaml:"annotations,omitempty"`

	UID                        ignored `json:"uid,omitempty" yaml:"uid,omitempty"`
	ResourceVersion            ignored `json:"resourceVersion,omitempty" yaml:"resourceVersion,omitempty"`
	Generation                 ignored `json:"generation,omitempty" yaml:"generation,omitempty"`
	GenerateName               ignored `json:"generateName,omitempty" yaml:"generateName,omitempty"`
	CreationTimestamp          ignored `json:"creationTimestamp,omitempty" yaml:"creationTimestamp,omitempty"`
	DeletionTimestamp          ignored `json:"deletionTimestamp,omitempty" yaml:"deletionTimestamp,omitempty"`
	DeletionGracePeriodSeconds ignored `json:"deletionGracePeriodSeconds,omitempty" yaml:"deletionGracePeriodSeconds,omitempty"`
	ManagedFields              ignored `json:"managedFields,omitempty" yaml:"managedFields,omitempty"`
	OwnerReferences            ignored `json:"ownerReferences,omitempty" yaml:"ownerReferences,omitempty"`
	Finalizers                 ignored `json:"finalizers,omitempty" yaml:"finalizers,omitempty"`
	SelfLink                   ignored `json:"selfLink,omitempty" yaml:"selfLink,omitempty"`
}

// ServiceSpec is the part of a Service that its user writes.
type ServiceSpec struct {
	Type                          string            `json:"type,omitempty" yaml:"type,omitempty"`
	ClusterIP                     string            `json:"clusterIP,omitempty" yaml:"clusterIP,omitempty"`
	ClusterIPs                    []string          `json:"clusterIPs,omitempty" yaml:"clusterIPs,omitempty"`
	IPFamilies                    []string          `json:"ipFamilies,omitempty" yaml:"ipFamilies,omitempty"`
	IPFamilyPolicy                string            `json:"ipFamilyPolicy,omitempty" yaml:"ipFamilyPolicy,omitempty"`
	Ports                         []Port            `json:"ports,omitempty" yaml:"ports,omitempty"`
	Selector                      map[string]string `json:"selector,omitempty" yaml:"selector,omitempty"`
	ExternalIPs                   []string          `json:"externalIPs,omitempty" yaml:"externalIPs,omitempty"`
	ExternalName                  string            `json:"externalName,omitempty" yaml:"externalName,omitempty"`
	LoadBalancerSourceRanges      []string          `json:"loadBalancerSourceRanges,omitempty" yaml:"loadBalancerSourceRanges,omitempty"`
	InternalTrafficPolicy         string            `json:"internalTrafficPolicy,omitempty" yaml:"internalTrafficPolicy,omitempty"`
	ExternalTrafficPolicy         string            `json:"externalTrafficPolicy,omitempty" yaml:"externalTrafficPolicy,omitempty"`
	TrafficDistribution           string            `json:"trafficDistribution,omitempty" yaml:"trafficDistribution,omitempty"`
	SessionAffinity               string            `json:"sessionAffinity,omitempty" yaml:"sessionAffinity,omitempty"`
	SessionAffinityConfig         *AffinityConfig   `json:"sessionAffinityConfig,omitempty" yaml:"sessionAffinityConfig,omitempty"`
	PublishNotReadyAddresses      bool              `json:"publishNotReadyAddresses,omitempty" yaml:"publishNotReadyAddresses,omitempty"`
	HealthCheckNodePort           uint32            `json:"healthCheckNodePort,omitempty" yaml:"healthCheckNodePort,omitempty"`
	AllocateLoadBalancerNodePorts *bool             `json:"allocateLoadBalancerNodePorts,omitempty" yaml:"allocateLoadBalancerNodePorts,omitempty"`

	LoadBalancerIP    ignored `json:"loadBalancerIP,omitempty" yaml:"loadBalancerIP,omitempty"`
	LoadBalancerClass ignored `json:"loadBalancerClass,omitempty" yaml:"loadBalancerClass,omitempty"`
}

// Port is a port of a service. TargetPort is a number or a name.
type Port struct {
	Name        string `json:"name,omitempty" yaml:"name,omitempty"`
	Protocol    string `json:"protocol,omitempty" yaml:"protocol,omitempty"`
	Port        uint32 `json:"port" yaml:"port"`
	TargetPort  any    `json:"targetPort,omitempty" yaml:"targetPort,omitempty"`
	NodePort    uint32 `json:"nodePort,omitempty" yaml:"nodePort,omitempty"`
	AppProtocol string `json:"appProtocol,omitempty" yaml:"appProtocol,omitempty"`
}

// AffinityConfig says how long a client keeps its backend.
type AffinityConfig struct {
	ClientIP *struct {
		TimeoutSeconds *uint32 `json:"timeoutSeconds,omitempty" yaml:"timeoutSeconds,omitempty"`
	} `json:"clientIP,omitempty" yaml:"clientIP,omitempty"`
}

// ServiceStatus is what an external load balancer reports.
type ServiceStatus struct {
	LoadBalancer struct {
		Ingress []struct {
			IP       string  `json:"ip,omitempty" yaml:"ip,omitempty"`
			Hostname string  `json:"hostname,omitempty" yaml:"hostname,omitempty"`
			IPMode   string  `json:"ipMode,omitempty" yaml:"ipMode,omitempty"`
			Ports    ignored `json:"ports,omitempty" yaml:"ports,omitempty"`
		} `json:"ingress,omitempty" yaml:"ingress,omitempty"`
	} `json:"loadBalancer,omitzero" yaml:"loadBalancer,omitempty"`
	Conditions ignored `json:"conditions,omitempty" yaml:"conditions,omitempty"`
}

// EndpointSlice is a discovery.k8s.io/v1 EndpointSlice of Kubernetes.
type EndpointSlice struct {
	APIVersion  string      `json:"apiVersion" yaml:"apiVersion"`
	Kind        string      `json:"kind" yaml:"kind"`
	Metadata    Metadata    `json:"metadata" yaml:"metadata"`
	AddressType string      `json:"addressType" yaml:"addressType"`
	Endpoints   []Endpoint  `json:"endpoints" yaml:"endpoints"`
	Ports       []SlicePort `json:"ports" yaml:"ports"`
}

// Endpoint is a backend. Its addresses are interchangeable; the first one is used.
type Endpoint struct {
	Addresses  []string `json:"addresses" yaml:"addresses"`
	Conditions struct {
		Ready       *bool `json:"ready,omitempty" yaml:"ready,omitempty"`
		Serving     *bool `json:"serving,omitempty" yaml:"serving,omitempty"`
		Terminating *bool `json:"terminating,omitempty" yaml:"terminating,omitempty"`
	} `json:"conditions,omitzero" yaml:"conditions,omitempty"`
	Hostname  string `json:"hostname,omitempty" yaml:"hostname,omitempty"`
	NodeName  string `json:"nodeName,omitempty" yaml:"nodeName,omitempty"`
	Zone      string `json:"zone,omitempty" yaml:"zone,omitempty"`
	TargetRef *struct {
		Kind            string  `json:"kind,omitempty" yaml:"kind,omitempty"`
		Name            string  `json:"name,omitempty" yaml:"name,omitempty"`
		Namespace       ignored `json:"namespace,omitempty" yaml:"namespace,omitempty"`
		UID             ignored `json:"uid,omitempty" yaml:"uid,omitempty"`
		APIVersion      ignored `json:"apiVersion,omitempty" yaml:"apiVersion,omitempty"`
		ResourceVersion ignored `json:"resourceVersion,omitempty" yaml:"resourceVersion,omitempty"`
		FieldPath       ignored `json:"fieldPath,omitempty" yaml:"fieldPath,omitempty"`
	} `json:"targetRef,omitempty" yaml:"targetRef,omitempty"`
	Hints *struct {
		ForZones []named `json:"forZones,omitempty" yaml:"forZones,omitempty"`
		ForNodes []named `json:"forNodes,omitempty" yaml:"forNodes,omitempty"`
	} `json:"hints,omitempty" yaml:"hints,omitempty"`
	DeprecatedTopology ignored `json:"deprecatedTopology,omitempty" yaml:"deprecatedTopology,omitempty"`
}

type named struct {
	Name string `json:"name" yaml:"name"`
}

// SlicePort is the port at which the backends serve the service's port with the same name.
type SlicePort struct {
	Name        string  `json:"name,omitempty" yaml:"name,omitempty"`
	Protocol    string  `json:"protocol,omitempty" yaml:"protocol,omitempty"`
	Port        *uint32 `json:"port" yaml:"port"`
	AppProtocol ignored `json:"appProtocol,omitempty" yaml:"appProtocol,omitempty"`
}
