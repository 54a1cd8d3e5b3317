package suggest

// Policy is a CiliumNetworkPolicy with the fields that suggestions need.
type Policy struct {
	APIVersion string   `yaml:"apiVersion"`
	Kind       string   `yaml:"kind"`
	Metadata   Metadata `yaml:"metadata"`
	Spec       Spec     `yaml:"spec"`

	// Example is one version of its workload. It has no labels if the policy is for a whole namespace.
	Example Workload `yaml:"-"`
	// IsForNamespace says that it selects all pods of its namespace.
	IsForNamespace bool `yaml:"-"`
}

// Metadata names a policy.
type Metadata struct {
	Name      string `yaml:"name"`
	Namespace string `yaml:"namespace"`
}

// Spec isolates its endpoints in both directions. A direction without flows has one empty
// rule.
type Spec struct {
	Subject Selector `yaml:"endpointSelector"`
	Ingress []Rule   `yaml:"ingress"`
	Egress  []Rule   `yaml:"egress"`
}

// Selector is a label selector.
type Selector struct {
	Labels map[string]string `yaml:"matchLabels,omitempty"`
	None   []Requirement     `yaml:"matchExpressions,omitempty"`
}

// Requirement requires that a label exists, or that it does not.
type Requirement struct {
	Key      string `yaml:"key"`
	Operator string `yaml:"operator"`
}

// Rule allows some peers at some ports.
type Rule struct {
	FromEndpoints []Selector `yaml:"fromEndpoints,omitempty"`
	FromEntities  []string   `yaml:"fromEntities,omitempty"`
	FromCIDR      []string   `yaml:"fromCIDR,omitempty"`
	ToEndpoints   []Selector `yaml:"toEndpoints,omitempty"`
	ToEntities    []string   `yaml:"toEntities,omitempty"`
	ToCIDR        []string   `yaml:"toCIDR,omitempty"`
	ToFQDNs       []Name     `yaml:"toFQDNs,omitempty"`
	ToPorts       []Ports    `yaml:"toPorts,omitempty"`
	ICMPs         []ICMP     `yaml:"icmps,omitempty"`

	Evidence Evidence `yaml:"-"`
}

// Ports is a list of ports.
type Ports struct {
	Ports       []Port   `yaml:"ports"`
	Rules       Content  `yaml:"rules,omitempty"`
	ServerNames []string `yaml:"serverNames,omitempty"`
}

// Port is an item of Ports.
type Port struct {
	Port     string `yaml:"port"`
	Protocol string `yaml:"protocol"`
}

// ICMP is a list of ICMP types.
type ICMP struct {
	Fields []Field `yaml:"fields"`
}

// Field is an item of ICMP.
type Field struct {
	Type   uint32 `yaml:"type"`
	Family string `yaml:"family"`
}
