package kubernetes

import (
	"context"
	"log/slog"
	"sync"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/log/eventpb"
)

// kubernetesAgent connects the agent to Kubernetes.
type kubernetesAgent struct {
	*Client
	logger *slog.Logger
	// See Follower.
	blocksMatchPods, isCNI bool
	vips                   VIPSettings
	// apiServerGiven says that the user has said whether the API server runs on this node.
	apiServerGiven bool
	recordUsers    bool
	writeEndpoints bool
	voterLabel     string
	secrets        *VoterSecrets
}

// Machine returns what Kubernetes knows about a node.
func (k kubernetesAgent) Machine(ctx context.Context, node string, ranged bool) (orchestrator.Machine, error) {
	n, err := k.Node(ctx, node, ranged, k.logger)
	n.APIServer = n.APIServer && !k.apiServerGiven
	return n, err
}

// VoterLabel returns the label of the nodes that may vote besides the control plane.
func (k kubernetesAgent) VoterLabel() orchestrator.VoterLabel {
	return orchestrator.VoterLabel(k.voterLabel)
}

// Invitation returns how this node joins the cluster, or nil if it should start the cluster.
func (k kubernetesAgent) Invitation(ctx context.Context, node string, votes bool) (*orchestrator.Invitation, error) {
	return k.Client.Invitation(ctx, node, votes, k.logger)
}

// Ready tells Kubernetes that the node's network works.
func (k kubernetesAgent) Ready(ctx context.Context, node string) error {
	return k.NetworkReady(ctx, node)
}

// Follow copies pods, namespaces, services and policies of Kubernetes into the log, until ctx ends.
func (k kubernetesAgent) Follow(ctx context.Context, f orchestrator.FollowConfig) {
	var fetching sync.WaitGroup
	defer fetching.Wait()
	fetching.Go(func() { k.secrets.Run(ctx, k.logger) }) // each voter calls Follow, and no other node
	k.follower(f).Run(ctx)
}

// ReportStuck shows in Kubernetes while the log takes no changes, until ctx ends.
func (k kubernetesAgent) ReportStuck(ctx context.Context, f orchestrator.FollowConfig, stuck func() error) {
	k.follower(f).ReportStuck(ctx, stuck)
}

// WatchBackends implements [orchestrator.BackendSource].
func (k kubernetesAgent) WatchBackends(
	ctx context.Context, view func() fsm.View, changed func(),
) (func(fsm.View) ([]*eventpb.BackendsChanged, bool), func()) {
	return k.follower(orchestrator.FollowConfig{}).WatchBackends(ctx, view, changed)
}

// BGPPassword returns the password of BGP sessions in a Secret.
func (k kubernetesAgent) BGPPassword(ctx context.Context, secret string) ([]byte, error) {
	return k.Client.BGPPassword(ctx, k.vips.SecretsNamespace, secret)
}

var _ orchestrator.AdmissionProvider = kubernetesAgent{}

// Admission implements [orchestrator.AdmissionProvider].
func (k kubernetesAgent) Admission(cluster string) orchestrator.Admission {
	return newAdmission(k.Client, func() *Follower { return k.follower(orchestrator.FollowConfig{Cluster: cluster}) })
}

func (k kubernetesAgent) follower(f orchestrator.FollowConfig) *Follower {
	return &Follower{
		Client:          k.Client,
		Log:             f.Log,
		Cluster:         f.Cluster,
		Node:            f.Node,
		Authority:       f.Authority,
		Addresses:       f.Addresses,
		Members:         f.Members,
		Silent:          f.Silent,
		Joining:         f.Joining,
		Logger:          k.logger,
		BlocksMatchPods: k.blocksMatchPods,
		Connects:        k.isCNI,
		Fits:            f.Fits,
		InForce:         f.Enforced,
		PodRanges:       f.PodRanges,
		AllowsFamily:    f.AllowsFamily,
		Edge:            k.vips,
		RecordUsers:     k.recordUsers,
		WriteEndpoints:  k.writeEndpoints,
	}
}
