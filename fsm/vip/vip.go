// Package vip checks and interprets the objects that give services their addresses and announce them: pools, L2
// policies and the configuration of BGP. It is pure, and knows nothing of the state.
package vip

import (
	"fmt"
	"slices"
	"strings"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Kind is a kind of object, with its names in Kubernetes. All are cluster-wide, and in the group cilium.io.
type Kind struct {
	Kind     eventpb.EdgeKind
	Name     string // the field kind of a manifest
	Resource string
	Versions []string // the preferred one first
}

// Kinds returns all kinds, in the order of their numbers.
func Kinds() []Kind {
	both := []string{"v2", "v2alpha1"}
	return []Kind{
		{eventpb.EdgeKind_ADDRESS_POOL, "CiliumLoadBalancerIPPool", "ciliumloadbalancerippools", both},
		{eventpb.EdgeKind_L2_POLICY, "CiliumL2AnnouncementPolicy", "ciliuml2announcementpolicies", []string{"v2alpha1"}},
		{eventpb.EdgeKind_BGP_CLUSTER, "CiliumBGPClusterConfig", "ciliumbgpclusterconfigs", both},
		{eventpb.EdgeKind_BGP_PEER_CONFIG, "CiliumBGPPeerConfig", "ciliumbgppeerconfigs", both},
		{eventpb.EdgeKind_BGP_ADVERTISEMENT, "CiliumBGPAdvertisement", "ciliumbgpadvertisements", both},
		{eventpb.EdgeKind_BGP_OVERRIDE, "CiliumBGPNodeConfigOverride", "ciliumbgpnodeconfigoverrides", both},
	}
}

// FindKind finds a kind by its name in a manifest, in a stream, or as a resource. Case does not matter.
func FindKind(name string) (Kind, bool) {
	for _, k := range Kinds() {
		if slices.Contains([]string{strings.ToLower(k.Name), k.Resource, log.EdgeKindName(k.Kind)}, strings.ToLower(name)) {
			return k, true
		}
	}
	return Kind{}, false
}

// Name returns an object's name for people, such as "pool/lan".
func Name(ref *eventpb.EdgeRef) string { return log.EdgeKindName(ref.GetKind()) + "/" + ref.GetName() }

// FieldError is about a field with a value that is not allowed.
type FieldError struct {
	Path    string // as in the manifest: "spec.blocks[0].cidr"
	Problem string // what is wrong, and what to do
}

func (e *FieldError) Error() string { return e.Path + ": " + e.Problem }

// Errorf returns a [FieldError].
func Errorf(path, format string, args ...any) error {
	return &FieldError{path, fmt.Sprintf(format, args...)}
}
