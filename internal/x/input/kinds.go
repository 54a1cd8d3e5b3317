package input

import (
	"fmt"
	"slices"
	"strings"
)

// Class says what an object means to varve.
type Class uint8

// The classes. Commands refuse Unknown and Foreign objects, because passing over them could leave open what their
// author wanted closed.
const (
	// Unknown is an object of Cilium that varve lacks, a misspelt kind, or no object at all.
	Unknown Class = iota
	// Policy is for policy.Parse, which may still refuse its version.
	Policy
	// Service is for servicespec.Parse, which may still refuse it.
	Service
	// Foreign is a policy or setting of another network, such as Calico.
	Foreign
	// Other has nothing to do with the network, such as a Deployment.
	Other
)

func (c Class) passedOverBy(wanted Class) bool { return c != wanted && c != Unknown && c != Foreign }

var (
	clusterPolicyKinds = []string{
		"CiliumClusterwideNetworkPolicy", "CiliumCIDRGroup", "ClusterNetworkPolicy", "AdminNetworkPolicy", "BaselineAdminNetworkPolicy",
	}
	policyKinds  = append([]string{"NetworkPolicy", "CiliumNetworkPolicy"}, clusterPolicyKinds...)
	serviceKinds = []string{
		"Service", "EndpointSlice", "Endpoints", "CiliumLoadBalancerIPPool", "CiliumL2AnnouncementPolicy",
		"CiliumBGPClusterConfig", "CiliumBGPPeerConfig", "CiliumBGPAdvertisement", "CiliumBGPNodeConfigOverride",
	}

	// otherKinds are the harmless kinds in groups that also have kinds of varve. The rest may be misspelt.
	otherKinds = map[string][]string{
		"": {
			"Binding", "ComponentStatus", "Config", "ConfigMap", "Event", "LimitRange",
			"Namespace", "Node", "PersistentVolume", "PersistentVolumeClaim",
			"Pod", "PodTemplate", "ReplicationController", "ResourceQuota", "Secret", "ServiceAccount",
		},
		"networking.k8s.io":        {"Ingress", "IngressClass", "IPAddress", "ServiceCIDR"},
		"discovery.k8s.io":         nil,
		"policy.networking.k8s.io": nil,
		"kustomize.config.k8s.io":  nil,
		"varve.net":                {"Assertion"},
		// What Cilium's agents write themselves, the parameters of a GatewayClass, and Tetragon's kinds.
		"cilium.io": {
			"CiliumEndpoint", "CiliumEndpointSlice", "CiliumIdentity", "CiliumNode", "CiliumBGPNodeConfig", "CiliumGatewayClassConfig",
			"PodInfo", "TracingPolicy", "TracingPolicyNamespaced",
		},
	}

	// toolVersions are apiVersions without a group that are not those of Kubernetes' core group: Talos' machine
	// configuration, and the configuration of kustomize's transformers.
	toolVersions = []string{"v1alpha1", "builtin"}

	// reviewGroups have kinds that are named after network policies, but only check, try or suggest them: those of
	// Gatekeeper, kguardian and Kubescape.
	reviewGroups = []string{"constraints.gatekeeper.sh", "kguardian.dev", "spdx.softwarecomposition.kubescape.io"}
)

// IsClusterWidePolicy reports whether the object is a policy or a group of ranges that has no namespace.
func (o Object) IsClusterWidePolicy() bool {
	return o.Class == Policy && slices.Contains(clusterPolicyKinds, o.Kind)
}

func groupOf(apiVersion string) string {
	if group, _, ok := strings.Cut(apiVersion, "/"); ok {
		return group
	}
	return ""
}

func classify(apiVersion, kind string) Class {
	group := groupOf(apiVersion)
	harmless, shared := otherKinds[group]
	lower := strings.ToLower(kind)
	otherService := kind == "Service" && !shared && strings.Contains(group, ".") // Knative has a Service too
	switch {
	case apiVersion == "" || kind == "":
		return Unknown
	case ownerOf(group) != "":
		return Foreign
	case slices.Contains(policyKinds, kind):
		return Policy
	case slices.Contains(serviceKinds, kind) && !otherService:
		return Service
	case kind == "Assertion" && strings.Contains(apiVersion, "varve") && group != "varve.net":
		return Unknown
	case slices.Contains(harmless, kind), slices.Contains(reviewGroups, group):
		return Other
	case shared && !slices.Contains(toolVersions, apiVersion), strings.HasPrefix(lower, "cilium"), strings.Contains(lower, "networkpolic"):
		return Unknown
	}
	return Other
}

// Refusal says why a command does not take an object. remedy is for objects for which Refusal knows no better one.
func (o Object) Refusal(remedy string) *Error {
	e := &Error{Line: o.Line, Path: strings.TrimPrefix(o.Path+".kind", "."), Remedy: remedy}
	e.Problem = fmt.Sprintf("%.64q of %.64q is not supported", o.Kind, o.APIVersion)
	switch group := groupOf(o.APIVersion); {
	case o.IsTwo():
		e.Problem, e.Remedy = "two objects are in one document", "put a line --- between them"
	case o.Kind == "" || o.APIVersion == "":
		e.Path, e.Problem, e.Remedy = o.Path, "must be an object with apiVersion and kind", ""
	case o.Class == Foreign:
		e.Problem += ": it belongs to " + ownerOf(group) + ", and varve would not enforce it"
		e.Remedy = "write it as a CiliumNetworkPolicy or NetworkPolicy, or take it out"
	case o.Kind == "CiliumBGPPeeringPolicy":
		e.Remedy = remedyPeering
	case group == "kustomize.config.k8s.io":
		e.Remedy = "name its folder, or give the output of `kubectl kustomize`"
	}
	return e
}
