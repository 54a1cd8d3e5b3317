package testcluster

import (
	"context"
	"fmt"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

// Status asks the machine's agent for its status.
func (m *Machine) Status(ctx context.Context) (*varvev1.StatusResponse, error) {
	r, err := m.Client.Agent.Status(ctx, connect.NewRequest(&varvev1.StatusRequest{}))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.Name, err)
	}
	return r.Msg, nil
}

// ClusterStatus asks the machine's agent for the status of its cluster.
func (m *Machine) ClusterStatus(ctx context.Context) (*varvev1.ClusterStatusResponse, error) {
	r, err := m.Client.Cluster.Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.Name, err)
	}
	return r.Msg, nil
}
