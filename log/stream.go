package log

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// StreamOf derives the name of an event's stream from its payload:
//
//	policy/np/NAMESPACE/NAME, policy/cnp/NAMESPACE/NAME, policy/ccnp/NAME, policy/ccg/NAME
//	namespace/NAME
//	assertion/NAMESPACE/NAME
//	endpoint/NAMESPACE/NAME   an endpoint, and the workload that has it
//	node/NAME
//	encryption/NODE
//	service/NAMESPACE/NAME
//	backends/NAMESPACE/NAME   a list of backends
//	export/NAMESPACE/NAME     a service that other clusters may use
//	checks/NODE               the backends that the node checks
//	dns/NODE                  the names that the node's endpoints ask for
//	dns/NAMESPACE/NAME        the same for one endpoint, in logs of earlier versions
//	restore/ID                the restore of a snapshot
//	backup/NODE               the restore of a state directory
//	clustermesh/CLUSTER       another cluster
//	group/ID                  a group of machines that policies use as a peer
//	edge/KIND/NAME            a pool, or an object of L2 or BGP; see [EdgeKindName]
//	condition/NODE            what the leader has found out about a node
//	cluster/addresses         which nodes answer for the addresses of services
//	cluster/settings, cluster/keys
//	session/CLIENT
//	credential/ID
//	note/NAME                 the author of the note chooses the name
//
// The error is ErrInvalid if a part of the name is missing or has a slash, or if a note
// exceeds its limits. Else it is an error of KindOf.
func StreamOf(e *eventpb.Event) (string, error) {
	k, err := KindOf(e)
	if err != nil {
		return "", err
	}
	s, err := k.info().stream(e)
	if err != nil {
		return "", err
	}
	return s.String(), nil
}

// CheckStream returns an error unless e.Stream is the name that StreamOf gives.
func CheckStream(e *eventpb.Event) error {
	k, err := KindOf(e)
	if err != nil {
		return err
	}
	s, err := k.info().stream(e)
	if err != nil {
		return err
	}
	if !s.equals(e.Stream) {
		return fmt.Errorf("stream: %.300q, but by its payload the event belongs to stream %.300q", e.Stream, s)
	}
	return nil
}

// streamName has the parts of a stream's name. Only the last part may be empty.
type streamName struct{ prefix, first, second string }

func (s streamName) String() string {
	if s.second == "" {
		return s.prefix + "/" + s.first
	}
	return s.prefix + "/" + s.first + "/" + s.second
}

// equals reports whether name equals String(), without allocating that string.
func (s streamName) equals(name string) bool {
	rest, ok := strings.CutPrefix(name, s.prefix)
	for _, part := range [...]string{s.first, s.second} {
		if part == "" {
			break
		}
		ok = ok && strings.HasPrefix(rest, "/") && strings.HasPrefix(rest[1:], part)
		if !ok {
			return false
		}
		rest = rest[1+len(part):]
	}
	return ok && rest == ""
}

func policyStream(ref *eventpb.PolicyRef) (streamName, error) {
	switch ref.GetKind() {
	case eventpb.PolicyKind_NETWORK_POLICY:
		return newStreamName("policy/np", ref.GetNamespace(), ref.GetName())
	case eventpb.PolicyKind_CILIUM_NETWORK_POLICY:
		return newStreamName("policy/cnp", ref.GetNamespace(), ref.GetName())
	case eventpb.PolicyKind_CILIUM_CLUSTERWIDE_NETWORK_POLICY:
		return clusterPolicyStream("policy/ccnp", ref)
	case eventpb.PolicyKind_CLUSTER_NETWORK_POLICY:
		return clusterPolicyStream("policy/clnp", ref)
	case eventpb.PolicyKind_ADMIN_NETWORK_POLICY:
		return clusterPolicyStream("policy/anp", ref)
	case eventpb.PolicyKind_BASELINE_ADMIN_NETWORK_POLICY:
		return clusterPolicyStream("policy/banp", ref)
	case eventpb.PolicyKind_CILIUM_CIDR_GROUP:
		if ref.GetNamespace() != "" {
			return streamName{}, fmt.Errorf("%w: ref.namespace: must be empty for a CIDR group", ErrInvalid)
		}
		return newStreamName("policy/ccg", ref.GetName())
	default:
		return streamName{}, fmt.Errorf("%w: ref.kind: %v is no known kind of policy", ErrInvalid, ref.GetKind())
	}
}

func clusterPolicyStream(prefix string, ref *eventpb.PolicyRef) (streamName, error) {
	if ref.GetNamespace() != "" {
		return streamName{}, fmt.Errorf("%w: ref.namespace: must be empty for a cluster-wide policy", ErrInvalid)
	}
	return newStreamName(prefix, ref.GetName())
}

// EdgeKindName returns the name of a kind in streams and commands, or "" for an unknown kind.
func EdgeKindName(k eventpb.EdgeKind) string {
	names := [...]string{"", "pool", "l2", "bgp-cluster", "bgp-peer", "bgp-advertisement", "bgp-override"}
	if k < 0 || int(k) >= len(names) {
		return ""
	}
	return names[k]
}

func edgeStream(ref *eventpb.EdgeRef) (streamName, error) {
	kind := EdgeKindName(ref.GetKind())
	if kind == "" {
		return streamName{}, fmt.Errorf("%w: ref.kind: %v is no known kind of object", ErrInvalid, ref.GetKind())
	}
	return newStreamName("edge", kind, ref.GetName())
}

func newStreamName(prefix string, parts ...string) (streamName, error) {
	for _, p := range parts {
		if p == "" || strings.IndexByte(p, '/') >= 0 {
			return streamName{}, fmt.Errorf("%w: stream %s: name %.80q must not be empty and must have no slash", ErrInvalid, prefix, p)
		}
	}
	s := streamName{prefix: prefix, first: parts[0]}
	if len(parts) > 1 {
		s.second = parts[1]
	}
	return s, nil
}
