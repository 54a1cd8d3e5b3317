package upgrades

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect"

	"github.com/varve-net/varve/api"
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
)

// ReplayAt returns a [CorrectionSwitch.Replay] that asks the agent at a socket.
func ReplayAt(socket string) func(context.Context, fsm.Correction) ([]string, error) {
	return func(ctx context.Context, x fsm.Correction) ([]string, error) {
		client, err := api.New(socket)
		if err != nil {
			return nil, err
		}
		defer client.Close()
		stream, err := client.WhatIf.Replay(ctx, connect.NewRequest(&varvev1.AuditReplayRequest{Correction: x.String()}))
		if err != nil {
			return nil, err
		}
		defer stream.Close()
		for stream.Receive() {
			result := stream.Msg().Result
			if result != nil {
				return changedFlows(result), nil
			}
		}
		if connect.CodeOf(stream.Err()) == connect.CodeFailedPrecondition {
			return nil, nil // the only node records no flows
		}
		return nil, cmp.Or(stream.Err(), errors.New("the replay has ended without a result"))
	}
}

// changedFlows describes the flows of a replay that change, or may change. What no record has is no reason to wait.
func changedFlows(r *varvev1.AuditReplayResponse) (flows []string) {
	for _, g := range slices.Concat(r.Groups, r.UndecidedGroups) {
		if g.Flows > 0 {
			flows = append(flows, fmt.Sprintf("the recorded flows %s -> %s on %s would be %s", g.From, g.To, g.Port, g.Is))
		}
	}
	return flows
}
