// Package fallbacknote records in the log when a node took backends from Kubernetes itself, and finds that for audits
// (ADR 127).
package fallbacknote

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/verdict"
)

const (
	// streams is followed by the name of a node.
	streams = "kubernetes/fallback/"
	// maxServices keeps a note below [log.MaxNoteBytes].
	maxServices = 256
)

// Period is a time in which a node had other backends than its log.
type Period struct {
	Began  time.Time `json:"began"`
	Ended  time.Time `json:"ended,omitzero"`
	Reason string    `json:"reason"`
	// Services are sorted. More says that there were too many to list.
	Services []string `json:"services"`
	More     bool     `json:"more,omitempty"`
	// Previous is the node's note before this one.
	Previous log.Revision `json:"previous,omitempty"`
}

// With returns the period with one more service.
func (p Period) With(service fsm.ServiceRef) Period {
	at, known := slices.BinarySearch(p.Services, service.String())
	switch {
	case known:
	case len(p.Services) == maxServices:
		p.More = true
	default:
		p.Services = slices.Insert(slices.Clone(p.Services), at, service.String())
	}
	return p
}

// Stream returns the stream of a node's notes, without "note/".
func Stream(node string) string {
	stream := streams + node
	return stream[:min(len(stream), log.MaxNoteStreamBytes)]
}

// Event returns the note that a node appends after view.
func (p Period) Event(view fsm.View, node string) (*eventpb.Event, error) {
	p.Previous = view.StreamRevision("note/" + Stream(node))
	text, err := json.Marshal(p)
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: Stream(node), Json: string(text)}}}, err
}

// Chooses reports whether a node may choose the backend for the connection of an answer. A client from outside may
// enter at any node.
func Chooses(node string, a *verdict.Answer) bool {
	switch {
	case a.Service == nil:
		return false
	case a.From.Endpoint != nil:
		return a.From.Endpoint.Node == node
	case a.From.Node != nil:
		return a.From.Node.Name == node
	}
	return true
}

// Caveat returns a sentence if this period of a node concerns an answer for a time, else "".
func (p Period) Caveat(node string, a *verdict.Answer, askedNS int64) string {
	if !Chooses(node, a) || !p.covers(askedNS) || !p.More && !slices.Contains(p.Services, a.Service.Ref.String()) {
		return ""
	}
	return fmt.Sprintf("%s, node %s took the backends of service %s from Kubernetes itself. The log does not know which they were.", p.when(), node, a.Service.Ref)
}

func (p Period) covers(ns int64) bool {
	at := time.Unix(0, ns)
	return !at.Before(p.Began) && (p.Ended.IsZero() || !at.After(p.Ended))
}

func (p Period) when() string {
	began := p.Began.UTC().Format(time.RFC3339)
	if p.Ended.IsZero() {
		return "Since " + began
	}
	return "From " + began + " to " + p.Ended.UTC().Format(time.RFC3339)
}

// Records reads the log.
type Records interface {
	Record(ctx context.Context, revision log.Revision) (log.Record, error)
}

// Caveat returns the first caveat for an answer among the notes up to the newest state, which may be costly.
func Caveat(ctx context.Context, records Records, newest func() fsm.View, a *verdict.Answer, askedNS int64) string {
	if a.Service == nil {
		return ""
	}
	chooses := func(node string) bool { return Chooses(node, a) }
	return search(ctx, records, newest(), a.Revision, chooses, func(p Period, node string) string { return p.Caveat(node, a, askedNS) })
}

// UnknownPods returns a sentence if the log may have lacked pods at a revision and a time, else "".
func UnknownPods(ctx context.Context, records Records, newest fsm.View, at log.Revision, askedNS int64) string {
	return search(ctx, records, newest, at, func(string) bool { return true }, func(p Period, node string) string {
		if !p.covers(askedNS) {
			return ""
		}
		return fmt.Sprintf("%s, node %s ran without the log, which does not know the pods that started in that time.", p.when(), node)
	})
}

// search returns the first text for the notes that some nodes have appended after a revision.
func search(ctx context.Context, records Records, newest fsm.View, after log.Revision, nodes func(string) bool, text func(Period, string) string) string {
	for n := range newest.Notes() {
		node, ok := strings.CutPrefix(n.Stream, streams)
		if !ok || !nodes(node) {
			continue
		}
		for at := n.Revision; at > after; {
			p, err := read(ctx, records, at, node)
			if err != nil {
				return fmt.Sprintf("The log does not know whether node %s followed it: revision %d: %v.", node, at, err)
			}
			if found := text(p, node); found != "" {
				return found
			}
			at = p.Previous
		}
	}
	return ""
}

// read returns the period in a note. Anybody may write to its stream, but only the node itself is believed.
func read(ctx context.Context, records Records, at log.Revision, node string) (p Period, err error) {
	r, err := records.Record(ctx, at)
	if err != nil {
		return p, err
	}
	e, err := log.Unmarshal(r.Event)
	if err != nil {
		return p, err
	}
	err = json.Unmarshal([]byte(e.GetNote().GetJson()), &p)
	if err != nil || e.GetActor().GetRole() != eventpb.Role_ROLE_NODE || e.GetOrigin().GetNode() != node || p.Previous >= at {
		return p, fmt.Errorf("the agent of %s has not written this note", node)
	}
	return p, nil
}
