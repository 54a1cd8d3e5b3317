// Package orchestrator names what an agent.Orchestrator can do beyond that interface. The agent asks for each ability by
// itself, so an orchestrator may have any of them.
package orchestrator

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/feature/apiroute"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Complete has all abilities. An orchestrator that asserts it cannot lose one by a rename.
type Complete interface {
	PasswordSource
	Replacer
	Drainer
	Routed
	VoterSelector
	StuckReporter
	RegistrySource
	PolicyLister
	BackendSource
	LabelFilter
	PodLocator
	FamilySource
	NetworkSource
}

// PasswordSource is an orchestrator that stores secrets.
type PasswordSource interface {
	// BGPPassword returns the password of BGP sessions that a secret has.
	BGPPassword(ctx context.Context, secret string) ([]byte, error)
}

// Replacer is an orchestrator that starts the agents.
type Replacer interface {
	// Replaced reports whether the agent of a node ends only because another one starts in its place at once.
	Replaced(ctx context.Context, node string) (bool, error)
}

// Drainer is an orchestrator that removes nodes.
type Drainer interface {
	// Leaving reports whether a node is about to be removed, so that load balancers should stop using it.
	Leaving(ctx context.Context, node string) (bool, error)
}

// Routed is an orchestrator with several addresses.
type Routed interface {
	// Router returns what chooses among them, or nil.
	Router() *apiroute.Router
}

// StuckReporter is an orchestrator that can show its users that the log takes no changes.
type StuckReporter interface {
	// ReportStuck shows it while stuck returns an error, until ctx ends. Of f it gets Log, Cluster and Node.
	ReportStuck(ctx context.Context, f FollowConfig, stuck func() error)
}

// RegistrySource is an orchestrator that can prove that a machine is gone.
type RegistrySource interface {
	// Registry returns that proof, as one node sees it.
	Registry(node string) epoch.Registry
}

// PolicyLister is an orchestrator that has policies of its own.
type PolicyLister interface {
	// Policies lists them. The result says what a View lacks of them for a new workload in a namespace, or returns nil.
	Policies(ctx context.Context, cluster string) (lacks func(view fsm.View, namespace string) error, err error)
}

// BackendSource is an orchestrator from which a node can take the backends of services without the log.
type BackendSource interface {
	// Heartbeat returns a text that changes every five seconds while some node follows the orchestrator.
	Heartbeat(ctx context.Context) (string, error)
	// WatchBackends watches until stop is called. lacking returns the whole lists that differ from a View, always in the
	// same order, or false until it knows them.
	WatchBackends(
		ctx context.Context, view func() fsm.View, changed func(),
	) (lacking func(fsm.View) ([]*eventpb.BackendsChanged, bool), stop func())
}

// LabelFilter is an orchestrator that leaves some labels out of identities.
type LabelFilter interface {
	// FilterLabels returns a workload with the labels that it would have in a View.
	FilterLabels(view fsm.View, w *eventpb.WorkloadSet) *eventpb.WorkloadSet
}

// PodLocator is an orchestrator that knows the addresses of its pods, whichever network has connected them.
type PodLocator interface {
	// LocatePods returns at least those pods of refs that have addresses. With all, it returns every such pod.
	LocatePods(ctx context.Context, refs []fsm.EndpointRef, all bool) ([]Pod, error)
}

// Pod is a running workload with its own network.
type Pod struct {
	Ref       fsm.EndpointRef
	UID, Node string
	Addresses []netip.Addr
}

// FamilySource is an orchestrator that decides which IP families a new cluster has.
type FamilySource interface {
	// ServiceFamilies returns an address of each family. It counts for a node to which the orchestrator gives no ranges.
	ServiceFamilies(ctx context.Context, node string) ([]netip.Addr, error)
}

// NetworkSource is an orchestrator that knows more of other container networks than a machine does.
type NetworkSource interface {
	// PodCIDRs returns the CIDRs that it has given to all nodes.
	PodCIDRs(ctx context.Context) ([]netip.Prefix, error)
	// HostPods returns the names of the containers, and the labels app and k8s-app, of the pods in a node's own network.
	HostPods(ctx context.Context, node string) ([]string, error)
}

// FollowConfig is what an orchestrator needs to append its changes.
type FollowConfig struct {
	Log interface {
		log.Appender
		View() fsm.View
	}
	Cluster, Node string
	Authority     string          // as in agent.Invitation; empty: the agent publishes it by itself
	Addresses     func() []string // as in agent.Invitation
	// Silent returns the nodes from which the leader has not heard for a long time. Without a leader it
	// returns none.
	Silent func(context.Context) []string
	// Fits returns an error if the maps, at the largest size to which they grow, cannot hold some more policies.
	Fits func(fsm.View, []*policy.Policy) error
	// PodRanges says that endpoints get their addresses from the ranges of their machine.
	PodRanges bool
	// InForce waits until a revision is in force on a node.
	InForce func(context.Context, *fsm.Node, log.Revision) error
}
