// Package orchestrator has what an agent and a recorder need of the system that starts containers, such as Kubernetes.
package orchestrator

import (
	"context"
	"net/netip"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Orchestrator is the system that starts the containers of a cluster, such as Kubernetes. It knows the
// machines and their workloads.
type Orchestrator interface {
	PolicyLister
	BackendSource
	PodLocator
	NetworkSource
	LoginProvider

	// Machine describes a machine. With ranged, it waits until the machine has address ranges for its
	// endpoints.
	Machine(ctx context.Context, node string, ranged bool) (Machine, error)
	// Invitation returns how this machine joins the cluster, or nil if it should start the cluster itself. While
	// another machine starts the cluster, Invitation waits.
	Invitation(ctx context.Context, node string, votes bool) (*Invitation, error)
	// Review returns the machine to which the token of an Invitation belongs.
	Review(ctx context.Context, token string) (node string, err error)
	// Workload asks for one workload of this machine. It returns nil if there is none with this uid.
	Workload(ctx context.Context, ref fsm.EndpointRef, uid string) (*eventpb.WorkloadSet, error)
	// Running returns the workloads of this machine that have their own network, by their addresses.
	Running(ctx context.Context, node string) (map[netip.Addr]*eventpb.WorkloadSet, error)
	// Ready reports to the orchestrator that this machine can run workloads.
	Ready(ctx context.Context, node string) error
	// Follow appends the orchestrator's changes to the log, and publishes how others can join, until ctx
	// ends. All voters call it, but only one of them does the work at a time.
	Follow(ctx context.Context, f FollowConfig)
	// ReportStuck shows users that the log takes no changes, while stuck returns an error, until ctx ends. Of f it gets
	// Log, Cluster and Node.
	ReportStuck(ctx context.Context, f FollowConfig, stuck func() error)

	// VoterLabel returns the label of the machines that may vote.
	VoterLabel() VoterLabel
	// Registry returns the proof that a machine is gone, as one node sees it.
	Registry(node string) epoch.Registry
	// Router returns what chooses among the orchestrator's addresses, or nil.
	Router() *apiroute.Router
	// Replaced reports whether the agent of a node ends only because another one starts in its place at once.
	Replaced(ctx context.Context, node string) (bool, error)
	// Leaving reports whether a node is about to be removed, so that load balancers should stop using it.
	Leaving(ctx context.Context, node string) (bool, error)
	// ServiceFamilies returns an address of each IP family of a new cluster. It counts for a node to which the
	// orchestrator gives no ranges.
	ServiceFamilies(ctx context.Context, node string) ([]netip.Addr, error)
	// BGPPassword returns the password of BGP sessions that a secret has.
	BGPPassword(ctx context.Context, secret string) ([]byte, error)
	// PolicySecret returns the value of a secret that an HTTP rule names. The error is fs.ErrNotExist if there is none.
	PolicySecret(ctx context.Context, namespace, name string) ([]byte, error)
	// FilterLabels returns a workload with the labels that it would have in a View.
	FilterLabels(view fsm.View, w *eventpb.WorkloadSet) *eventpb.WorkloadSet

	// CheckObjects says in one line which objects do not do what they say. The line is an error if varve does not
	// serve an object. It may ask the orchestrator.
	CheckObjects(ctx context.Context) (string, error)
	// FindingCounts counts these objects by their problem. It returns at once.
	FindingCounts() map[string]int
}

// Machine is an orchestrator's description of a machine.
type Machine struct {
	Ranges    []netip.Prefix // for its endpoints
	Zone      string
	Votes     bool // it may vote
	APIServer bool // the API server of Kubernetes runs on it
	// Addresses are those at which other machines of the cluster reach it, the preferred one first.
	Addresses []netip.Addr
}

// Invitation says how a machine joins the cluster of its orchestrator.
type Invitation struct {
	Addresses []string // of nodes that accept new machines
	Authority string   // a token that identifies the cluster's authority, but gives no rights
	Token     string   // proves to the orchestrator which machine this is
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
	Authority     string          // as in Invitation; empty: the agent publishes it by itself
	Addresses     func() []string // as in Invitation
	// Members returns the sorted names of the voters, and of the nodes that are about to get a vote.
	Members func() []string
	// Silent returns the nodes from which the leader has not heard for a long time. Without a leader it
	// returns none.
	Silent func(context.Context) []string
	// Joining, if set, gets a function that reports whether an address is of a machine that is no node yet.
	Joining func(isJoining func(netip.Addr) bool)
	// Fits returns an error if the maps, at the largest size to which they grow, cannot hold some more policies.
	Fits func(fsm.View, []*policy.Policy) error
	// PodRanges says that endpoints get their addresses from the ranges of their machine.
	PodRanges bool
	// AllowsFamily reports whether the settings let endpoints have the IP family of an address.
	AllowsFamily func(netip.Addr) bool
	// Enforced waits until a revision is in force on a node.
	Enforced func(context.Context, *fsm.Node, log.Revision) error
}
