package epoch

import (
	"context"
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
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
	// By is the operator who has confirmed a copy, and Witnesses say who remembers revisions that it lacks.
	By        string   `json:"by,omitempty"`
	Witnesses []string `json:"witnesses,omitempty"`
	// NewCA says that the cluster gets a new CA. All certificates and tokens of the old one are revoked.
	NewCA bool `json:"new_ca,omitempty"`
}

func (r Recovery) removes(server string) bool { return r.Alone || slices.Contains(r.Lost, server) }

// Keeps reports whether any other node than the server stays in the cluster.
func (r Recovery) Keeps(view fsm.View, server string) bool {
	for n := range recorded.Members(view) {
		if !n.Left && n.ServerID != server && !r.removes(n.ServerID) {
			return true
		}
	}
	return false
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
	for n := range recorded.Members(view) {
		isOtherMember := !n.Left && n.ServerID != server
		hasCallersName := n.Name == node && n.ServerID != ""
		if isOtherMember && (r.removes(n.ServerID) || hasCallersName) {
			removed = append(removed, n.Name)
		}
	}
	var events []*eventpb.Event
	notBegun := epoch == 0 || view.Recovery().Epoch < epoch
	if r.By != "" && view.StreamRevision("backup/"+node) != view.Revision() && notBegun {
		chain := view.Chain()
		_, err := log.AppendOne(ctx, l, &eventpb.Event{
			Actor: &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: r.By}, Origin: &eventpb.Origin{Cluster: view.Cluster(), Node: node},
			Payload: &eventpb.Event_BackupRestored{BackupRestored: &eventpb.BackupRestored{
				Node: node, Revision: uint64(view.Revision()), Chain: chain[:], Known: uint64(max(r.Known, view.Revision())), Witnesses: r.Witnesses,
			}},
		})
		if err != nil {
			return nil, fmt.Errorf("record the confirmation: %w", err)
		}
		view = l.View()
	}
	if view.Recovery().Epoch < epoch {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_ClusterRecovered{ClusterRecovered: &eventpb.ClusterRecovered{
			Epoch: epoch, Node: node, Revision: uint64(view.Revision()), Known: uint64(r.Known), Lost: removed, Reason: r.Reason,
		}}})
	}
	for _, name := range removed {
		events = append(events, &eventpb.Event{Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}})
	}
	for c := range view.Credentials() {
		if r.NewCA {
			events = append(events, &eventpb.Event{
				Payload: &eventpb.Event_CredentialRevoked{CredentialRevoked: &eventpb.CredentialRevoked{Id: c.ID}},
			})
		}
	}
	for _, e := range events {
		e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "cluster-recover:" + node}
		e.Origin = &eventpb.Origin{Cluster: view.Cluster(), Node: node}
		if revoked := e.GetCredentialRevoked(); revoked != nil {
			if _, valid := l.View().Credential(revoked.Id); !valid { // it has expired since the log's last event
				continue
			}
		}
		if _, err := log.AppendOne(ctx, l, e); err != nil {
			return nil, fmt.Errorf("record the recovery: %w", err)
		}
	}
	return removed, nil
}
