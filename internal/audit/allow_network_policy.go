package audit

import (
	"slices"

	"github.com/varve-net/varve/policy/suggest"
)

// networkPolicy is Kubernetes' own kind. It is laid out to be short.
type networkPolicy struct {
	APIVersion string           `yaml:"apiVersion"`
	Kind       AllowKind        `yaml:"kind"`
	Metadata   suggest.Metadata `yaml:"metadata,flow"`
	Spec       struct {
		Subject suggest.Selector `yaml:"podSelector,flow"`
		// Without types, a policy is for ingress.
		Types   []string            `yaml:"policyTypes,omitempty,flow"`
		Ingress []suggest.PlainRule `yaml:"ingress,omitempty"`
		Egress  []suggest.PlainRule `yaml:"egress,omitempty"`
	} `yaml:"spec"`
}

// networkPolicyOf converts a policy. It is false if that has entities, names, ICMP, requests or another cluster.
func networkPolicyOf(d document) (out networkPolicy, fits bool) {
	out.APIVersion, out.Kind = "networking.k8s.io/v1", NetworkPolicy
	out.Metadata, out.Spec.Subject = d.Metadata, d.Spec.Subject
	for _, r := range slices.Concat(d.Spec.Ingress, d.Spec.Egress) {
		plain, fits := r.Plain(d.Metadata.Namespace)
		switch {
		case !fits:
			return out, false
		case len(d.Spec.Ingress) > 0:
			out.Spec.Ingress = append(out.Spec.Ingress, plain)
		default:
			out.Spec.Types = []string{"Egress"}
			out.Spec.Egress = append(out.Spec.Egress, plain)
		}
	}
	return out, true
}
