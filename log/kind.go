package log

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/varve-net/varve/log/eventpb"
)

// Kind is the type of an event: the field number of its payload. A number never changes.
// People see the name.
type Kind uint32

// Kinds.
const (
	KindPolicySet        Kind = 16
	KindPolicyDeleted    Kind = 17
	KindNamespaceSet     Kind = 20
	KindNamespaceDeleted Kind = 21
	KindEndpointCreated  Kind = 32
	KindEndpointUpdated  Kind = 33
	KindEndpointDeleted  Kind = 34
	KindWorkloadSet      Kind = 35
	KindWorkloadDeleted  Kind = 36
	KindNodeJoined       Kind = 40
	KindNodeUpdated      Kind = 41
	KindNodeLeft         Kind = 42
	KindNodeLabelled     Kind = 43
	KindNodeAssessed     Kind = 44
	KindServiceSet       Kind = 48
	KindServiceDeleted   Kind = 49
	KindBackendsChanged  Kind = 50
	KindBackendsDeleted  Kind = 51
	KindBackendsChecked  Kind = 52
	KindDNSObserved      Kind = 56
	KindDNSCollected     Kind = 57
	KindDNSChanged       Kind = 58

	KindClusterConnected    Kind = 64
	KindClusterDisconnected Kind = 65
	KindClusterChanged      Kind = 66
	KindClusterChecked      Kind = 67
	KindNodeEncrypted       Kind = 72
	KindKeysRotated         Kind = 73
	KindServiceExported     Kind = 68
	KindServiceUnexported   Kind = 69
	KindGroupChanged        Kind = 76
	KindGroupForgotten      Kind = 77

	KindEdgeSet        Kind = 80
	KindEdgeDeleted    Kind = 81
	KindAddressesMoved Kind = 82

	KindClusterConfigured Kind = 96
	KindNodeRangeAdded    Kind = 97

	KindCorrectionsEnabled Kind = 98
	KindUpgradeFinished    Kind = 99

	KindSnapshotStaged    Kind = 104
	KindSnapshotRestored  Kind = 105
	KindSnapshotAbandoned Kind = 106
	KindBackupRestored    Kind = 107
	KindClusterRecovered  Kind = 108
	KindObjectsRestored   Kind = 110

	KindSessionOpened     Kind = 112
	KindNote              Kind = 113
	KindCredentialIssued  Kind = 114
	KindCredentialRevoked Kind = 115
	KindTimeSetBack       Kind = 116
	KindCARotated         Kind = 117
	KindCARetired         Kind = 118
)

// firstKind is the lowest field number of a payload; those below belong to the
// envelope.
const firstKind = 16

// kindInfo is what all events of a kind have in common.
type kindInfo struct {
	kind Kind
	name string
	// role is the only role that may append it. anyRole means: admins and nodes may.
	role eventpb.Role
	// stream returns the name of the event's stream, which follows from the payload.
	stream func(*eventpb.Event) (streamName, error)
	// owner returns the node that the payload names; it must be the event's origin. Nil if
	// payloads of this kind name no node.
	owner func(*eventpb.Event) string
}

const anyRole = eventpb.Role_ROLE_UNSPECIFIED

// kinds lists all kinds, sorted by number.
var kinds = [...]kindInfo{
	{
		KindPolicySet, "policy-set", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return policyStream(e.GetPolicySet().GetRef()) }, nil,
	},
	{
		KindPolicyDeleted, "policy-deleted", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return policyStream(e.GetPolicyDeleted().GetRef()) }, nil,
	},
	{
		KindNamespaceSet, "namespace-set", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("namespace", e.GetNamespaceSet().GetName())
		}, nil,
	},
	{
		KindNamespaceDeleted, "namespace-deleted", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("namespace", e.GetNamespaceDeleted().GetName())
		}, nil,
	},
	{
		KindEndpointCreated, "endpoint-created", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return endpointStream(e.GetEndpointCreated().GetRef()) },
		func(e *eventpb.Event) string { return e.GetEndpointCreated().GetNode() },
	},
	{
		KindEndpointUpdated, "endpoint-updated", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return endpointStream(e.GetEndpointUpdated().GetRef()) }, nil,
	},
	{
		KindEndpointDeleted, "endpoint-deleted", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return endpointStream(e.GetEndpointDeleted().GetRef()) }, nil,
	},
	{
		KindWorkloadSet, "workload-set", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return endpointStream(e.GetWorkloadSet().GetRef()) }, nil,
	},
	{
		KindWorkloadDeleted, "workload-deleted", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return endpointStream(e.GetWorkloadDeleted().GetRef()) }, nil,
	},
	{
		KindNodeJoined, "node-joined", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return newStreamName("node", e.GetNodeJoined().GetName()) },
		func(e *eventpb.Event) string { return e.GetNodeJoined().GetName() },
	},
	{
		KindNodeUpdated, "node-updated", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return newStreamName("node", e.GetNodeUpdated().GetName()) },
		func(e *eventpb.Event) string { return e.GetNodeUpdated().GetName() },
	},
	{
		KindNodeLeft, "node-left", anyRole,
		func(e *eventpb.Event) (streamName, error) { return newStreamName("node", e.GetNodeLeft().GetName()) },
		func(e *eventpb.Event) string { return e.GetNodeLeft().GetName() },
	},
	{
		KindNodeLabelled, "node-labelled", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("node", e.GetNodeLabelled().GetName())
		}, nil,
	},
	{
		KindNodeAssessed, "node-assessed", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("condition", e.GetNodeAssessed().GetName())
		}, nil,
	},
	{
		KindServiceSet, "service-set", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return serviceStream(e.GetServiceSet().GetRef()) }, nil,
	},
	{
		KindServiceDeleted, "service-deleted", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return serviceStream(e.GetServiceDeleted().GetRef()) }, nil,
	},
	{
		KindBackendsChanged, "backends-changed", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return backendsStream(e.GetBackendsChanged().GetRef()) }, nil,
	},
	{
		KindBackendsDeleted, "backends-deleted", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return backendsStream(e.GetBackendsDeleted().GetRef()) }, nil,
	},
	{
		KindBackendsChecked, "backends-checked", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("checks", e.GetBackendsChecked().GetNode())
		},
		func(e *eventpb.Event) string { return e.GetBackendsChecked().GetNode() },
	},
	{
		KindDNSObserved, "dns-observed", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return dnsStream(e.GetDnsObserved().GetRef()) },
		func(e *eventpb.Event) string { return e.GetDnsObserved().GetNode() },
	},
	{
		KindDNSCollected, "dns-collected", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return dnsStream(e.GetDnsCollected().GetRef()) },
		func(e *eventpb.Event) string { return e.GetDnsCollected().GetNode() },
	},
	{
		KindDNSChanged, "dns-changed", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) { return newStreamName("dns", e.GetDnsChanged().GetNode()) },
		func(e *eventpb.Event) string { return e.GetDnsChanged().GetNode() },
	},
	{
		KindClusterConnected, "cluster-connected", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("clustermesh", e.GetClusterConnected().GetName())
		}, nil,
	},
	{
		KindClusterDisconnected, "cluster-disconnected", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("clustermesh", e.GetClusterDisconnected().GetName())
		}, nil,
	},
	{
		KindClusterChanged, "cluster-changed", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("clustermesh", e.GetClusterChanged().GetName())
		}, nil,
	},
	{
		KindClusterChecked, "cluster-checked", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("clustermesh", e.GetClusterChecked().GetName())
		}, nil,
	},
	{
		KindServiceExported, "service-exported", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return exportStream(e.GetServiceExported().GetRef()) }, nil,
	},
	{
		KindServiceUnexported, "service-unexported", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return exportStream(e.GetServiceUnexported().GetRef()) }, nil,
	},
	{
		KindNodeEncrypted, "node-encrypted", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("encryption", e.GetNodeEncrypted().GetName())
		},
		func(e *eventpb.Event) string { return e.GetNodeEncrypted().GetName() },
	},
	{
		KindKeysRotated, "keys-rotated", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "keys") }, nil,
	},
	{
		KindGroupChanged, "group-changed", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return newStreamName("group", e.GetGroupChanged().GetId()) }, nil,
	},
	{
		KindGroupForgotten, "group-forgotten", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("group", e.GetGroupForgotten().GetId())
		}, nil,
	},
	{
		KindEdgeSet, "edge-set", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return edgeStream(e.GetEdgeSet().GetRef()) }, nil,
	},
	{
		KindEdgeDeleted, "edge-deleted", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return edgeStream(e.GetEdgeDeleted().GetRef()) }, nil,
	},
	{
		KindAddressesMoved, "addresses-moved", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "addresses") }, nil,
	},
	{
		KindClusterConfigured, "cluster-configured", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "settings") }, nil,
	},
	{
		KindNodeRangeAdded, "node-range-added", anyRole,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("node", e.GetNodeRangeAdded().GetName())
		},
		func(e *eventpb.Event) string { return e.GetNodeRangeAdded().GetName() },
	},
	{
		KindCorrectionsEnabled, "corrections-enabled", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "corrections") }, nil,
	},
	{
		KindUpgradeFinished, "upgrade-finished", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "upgrade") }, nil,
	},
	{
		KindSnapshotStaged, "snapshot-staged", eventpb.Role_ROLE_RESTORER,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("restore", e.GetSnapshotStaged().GetRestore())
		}, nil,
	},
	{
		KindSnapshotRestored, "snapshot-restored", eventpb.Role_ROLE_RESTORER,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("restore", e.GetSnapshotRestored().GetRestore())
		}, nil,
	},
	{
		KindSnapshotAbandoned, "snapshot-abandoned", eventpb.Role_ROLE_RESTORER,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("restore", e.GetSnapshotAbandoned().GetRestore())
		}, nil,
	},
	{
		KindBackupRestored, "backup-restored", eventpb.Role_ROLE_NODE,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("backup", e.GetBackupRestored().GetNode())
		},
		func(e *eventpb.Event) string { return e.GetBackupRestored().GetNode() },
	},
	{
		KindClusterRecovered, "cluster-recovered", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "recovery") }, nil,
	},
	{
		KindObjectsRestored, "objects-restored", eventpb.Role_ROLE_RESTORER,
		func(e *eventpb.Event) (streamName, error) {
			return newStreamName("restore", e.GetObjectsRestored().GetRestore())
		}, nil,
	},
	{
		KindSessionOpened, "session-opened", anyRole,
		func(e *eventpb.Event) (streamName, error) { return sessionStream(e.GetSessionOpened()) }, nil,
	},
	{
		KindNote, "note", anyRole,
		func(e *eventpb.Event) (streamName, error) { return noteStream(e.GetNote()) }, nil,
	},
	{
		KindCredentialIssued, "credential-issued", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return credentialStream(e.GetCredentialIssued().GetId()) }, nil,
	},
	{
		KindCredentialRevoked, "credential-revoked", eventpb.Role_ROLE_ADMIN,
		func(e *eventpb.Event) (streamName, error) { return credentialStream(e.GetCredentialRevoked().GetId()) }, nil,
	},
	{
		KindTimeSetBack, "time-set-back", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "time") }, nil,
	},
	{
		KindCARotated, "ca-rotated", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "ca") }, nil,
	},
	{
		KindCARetired, "ca-retired", eventpb.Role_ROLE_ADMIN,
		func(*eventpb.Event) (streamName, error) { return newStreamName("cluster", "ca") }, nil,
	},
}

// byKind has the entry of each kind at the index of its number; nil if this version does
// not know the kind.
var byKind = func() (t [128]*kindInfo) {
	for i := range kinds {
		t[kinds[i].kind] = &kinds[i]
	}
	return t
}()

func (k Kind) info() *kindInfo {
	if int(k) >= len(byKind) {
		return nil
	}
	return byKind[k]
}

// Kinds returns every kind that this version knows, sorted by number.
func Kinds() []Kind {
	out := make([]Kind, len(kinds))
	for i := range kinds {
		out[i] = kinds[i].kind
	}
	return out
}

// String is the kind's name, e.g. "policy-set".
func (k Kind) String() string {
	if info := k.info(); info != nil {
		return info.name
	}
	return fmt.Sprintf("kind-%d", uint32(k))
}

// ParseKind is the inverse of Kind.String for the kinds that this version knows.
func ParseKind(name string) (Kind, error) {
	for i := range kinds {
		if kinds[i].name == name {
			return kinds[i].kind, nil
		}
	}
	return 0, fmt.Errorf("kind %.80q: unknown, want e.g. %q", name, kinds[0].name)
}

// IsNodeFact reports whether only a node can append the kind, as a fact about itself. Such
// events have a sequence number of the node. An exception: an admin, too, may say that a
// node has left.
func (k Kind) IsNodeFact() bool {
	info := k.info()
	return info != nil && (info.role == eventpb.Role_ROLE_NODE || k == KindNodeLeft)
}

// IsDNSFact reports whether a node's DNS proxy is the source of the kind. The proxy numbers
// these facts, separately from all other facts of the node.
func (k Kind) IsDNSFact() bool {
	return k == KindDNSObserved || k == KindDNSCollected || k == KindDNSChanged
}

// KindOf returns the kind of an event's payload. The error is ErrUpgradeNeeded if this
// version does not know the kind, and ErrInvalid if there is no payload.
func KindOf(e *eventpb.Event) (Kind, error) {
	if e == nil {
		return 0, fmt.Errorf("%w: nil", ErrInvalid)
	}
	if unknown := e.ProtoReflect().GetUnknown(); len(unknown) > 0 {
		for len(unknown) > 0 {
			num, _, n := protowire.ConsumeField(unknown)
			if n < 0 {
				return 0, corruptf("event: %v", protowire.ParseError(n))
			}
			if num >= firstKind {
				return 0, fmt.Errorf("event kind %d is unknown to this version: %w", num, ErrUpgradeNeeded)
			}
			unknown = unknown[n:]
		}
	}
	var k Kind
	var empty bool
	switch p := e.Payload.(type) {
	case *eventpb.Event_PolicySet:
		k, empty = KindPolicySet, p.PolicySet == nil
	case *eventpb.Event_PolicyDeleted:
		k, empty = KindPolicyDeleted, p.PolicyDeleted == nil
	case *eventpb.Event_NamespaceSet:
		k, empty = KindNamespaceSet, p.NamespaceSet == nil
	case *eventpb.Event_NamespaceDeleted:
		k, empty = KindNamespaceDeleted, p.NamespaceDeleted == nil
	case *eventpb.Event_EndpointCreated:
		k, empty = KindEndpointCreated, p.EndpointCreated == nil
	case *eventpb.Event_EndpointUpdated:
		k, empty = KindEndpointUpdated, p.EndpointUpdated == nil
	case *eventpb.Event_EndpointDeleted:
		k, empty = KindEndpointDeleted, p.EndpointDeleted == nil
	case *eventpb.Event_WorkloadSet:
		k, empty = KindWorkloadSet, p.WorkloadSet == nil
	case *eventpb.Event_WorkloadDeleted:
		k, empty = KindWorkloadDeleted, p.WorkloadDeleted == nil
	case *eventpb.Event_NodeJoined:
		k, empty = KindNodeJoined, p.NodeJoined == nil
	case *eventpb.Event_NodeUpdated:
		k, empty = KindNodeUpdated, p.NodeUpdated == nil
	case *eventpb.Event_NodeLeft:
		k, empty = KindNodeLeft, p.NodeLeft == nil
	case *eventpb.Event_NodeLabelled:
		k, empty = KindNodeLabelled, p.NodeLabelled == nil
	case *eventpb.Event_ServiceSet:
		k, empty = KindServiceSet, p.ServiceSet == nil
	case *eventpb.Event_ServiceDeleted:
		k, empty = KindServiceDeleted, p.ServiceDeleted == nil
	case *eventpb.Event_BackendsChanged:
		k, empty = KindBackendsChanged, p.BackendsChanged == nil
	case *eventpb.Event_BackendsDeleted:
		k, empty = KindBackendsDeleted, p.BackendsDeleted == nil
	case *eventpb.Event_BackendsChecked:
		k, empty = KindBackendsChecked, p.BackendsChecked == nil
	case *eventpb.Event_DnsObserved:
		k, empty = KindDNSObserved, p.DnsObserved == nil
	case *eventpb.Event_DnsCollected:
		k, empty = KindDNSCollected, p.DnsCollected == nil
	case *eventpb.Event_DnsChanged:
		k, empty = KindDNSChanged, p.DnsChanged == nil
	case *eventpb.Event_ClusterConnected:
		k, empty = KindClusterConnected, p.ClusterConnected == nil
	case *eventpb.Event_ClusterDisconnected:
		k, empty = KindClusterDisconnected, p.ClusterDisconnected == nil
	case *eventpb.Event_ClusterChanged:
		k, empty = KindClusterChanged, p.ClusterChanged == nil
	case *eventpb.Event_ClusterChecked:
		k, empty = KindClusterChecked, p.ClusterChecked == nil
	case *eventpb.Event_ServiceExported:
		k, empty = KindServiceExported, p.ServiceExported == nil
	case *eventpb.Event_ServiceUnexported:
		k, empty = KindServiceUnexported, p.ServiceUnexported == nil
	case *eventpb.Event_GroupChanged:
		k, empty = KindGroupChanged, p.GroupChanged == nil
	case *eventpb.Event_GroupForgotten:
		k, empty = KindGroupForgotten, p.GroupForgotten == nil
	case *eventpb.Event_NodeEncrypted:
		k, empty = KindNodeEncrypted, p.NodeEncrypted == nil
	case *eventpb.Event_KeysRotated:
		k, empty = KindKeysRotated, p.KeysRotated == nil
	case *eventpb.Event_EdgeSet:
		k, empty = KindEdgeSet, p.EdgeSet == nil
	case *eventpb.Event_EdgeDeleted:
		k, empty = KindEdgeDeleted, p.EdgeDeleted == nil
	case *eventpb.Event_NodeAssessed:
		k, empty = KindNodeAssessed, p.NodeAssessed == nil
	case *eventpb.Event_AddressesMoved:
		k, empty = KindAddressesMoved, p.AddressesMoved == nil
	case *eventpb.Event_SnapshotStaged:
		k, empty = KindSnapshotStaged, p.SnapshotStaged == nil
	case *eventpb.Event_SnapshotRestored:
		k, empty = KindSnapshotRestored, p.SnapshotRestored == nil
	case *eventpb.Event_ObjectsRestored:
		k, empty = KindObjectsRestored, p.ObjectsRestored == nil
	case *eventpb.Event_SnapshotAbandoned:
		k, empty = KindSnapshotAbandoned, p.SnapshotAbandoned == nil
	case *eventpb.Event_SessionOpened:
		k, empty = KindSessionOpened, p.SessionOpened == nil
	case *eventpb.Event_Note:
		k, empty = KindNote, p.Note == nil
	case *eventpb.Event_BackupRestored:
		k, empty = KindBackupRestored, p.BackupRestored == nil
	case *eventpb.Event_ClusterConfigured:
		k, empty = KindClusterConfigured, p.ClusterConfigured == nil
	case *eventpb.Event_ClusterRecovered:
		k, empty = KindClusterRecovered, p.ClusterRecovered == nil
	case *eventpb.Event_CorrectionsEnabled:
		k, empty = KindCorrectionsEnabled, p.CorrectionsEnabled == nil
	case *eventpb.Event_UpgradeFinished:
		k, empty = KindUpgradeFinished, p.UpgradeFinished == nil
	case *eventpb.Event_NodeRangeAdded:
		k, empty = KindNodeRangeAdded, p.NodeRangeAdded == nil
	case *eventpb.Event_CredentialIssued:
		k, empty = KindCredentialIssued, p.CredentialIssued == nil
	case *eventpb.Event_CredentialRevoked:
		k, empty = KindCredentialRevoked, p.CredentialRevoked == nil
	case *eventpb.Event_TimeSetBack:
		k, empty = KindTimeSetBack, p.TimeSetBack == nil
	case *eventpb.Event_CaRotated:
		k, empty = KindCARotated, p.CaRotated == nil
	case *eventpb.Event_CaRetired:
		k, empty = KindCARetired, p.CaRetired == nil
	default:
		empty = true
	}
	if empty {
		return 0, fmt.Errorf("%w: payload: none is set", ErrInvalid)
	}
	return k, nil
}
