package epoch

import (
	"context"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

// Recovery says why a node begins an epoch.
type Recovery struct {
	// Reason follows "because", such as "Kubernetes has deleted the voters".
	Reason string `json:"reason"`
	// Lost are the server ids of the nodes that leave the cluster. With Alone all other nodes do.
	Lost  []string `json:"lost,omitempty"`
	Alone bool     `json:"alone,omitempty"`
	// Known is the newest revision that existed, as far as anybody knows.
	Known log.Revision `json:"known,omitempty"`
}

// Log is a log whose only voter is the caller.
type Log interface {
	log.Appender
	View() fsm.View
}

// Record appends the event that begins an epoch, and removes the lost nodes. It returns their names. node and server
// name the caller. With epoch 0 it only removes them. After an error or a crash, call it again.
func (r Recovery) Record(ctx context.Context, l Log, epoch uint64, node, server string) (removed []string, err error) {
	view := l.View()
	for n := range view.Nodes() {
		if !n.Left && n.ServerID != server && (r.Alone || slices.Contains(r.Lost, n.ServerID)) {
			removed = append(removed, n.Name)
		}
	}
	var events []*eventpb.Event
	if view.Recovery().Epoch < epoch {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: &eventpb.ClusterRecovered{
			Epoch: epoch, Node: node, Revision: uint64(view.Revision()), Known: uint64(r.Known), Lost: removed, Reason: r.Reason,
		}}})
	}
	for _, name := range removed {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}})
	}
	for _, e := range events {
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "cluster-recover:" + node}
		e.Origin = &eventpb.Origin{Cluster: view.Cluster(), Node: node}
		if _, err := log.AppendOne(ctx, l, e); err != nil {
			return nil, fmt.Errorf("record the recovery: %w", err)
		}
	}
	return removed, nil
}
