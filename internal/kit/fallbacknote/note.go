// Package fallbacknote records in the log when a node chose backends without the log, and finds that for audits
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
	// Streams is followed by the name of a node.
	Streams = "kubernetes/fallback/"
	// maxServices keeps a note below [log.MaxNoteBytes].
	maxServices = 256
)

// Period is a time in which a node did not rely on its log. It may begin a little earlier than the failure.
type Period struct {
	Began  time.Time `json:"began"`
	Ended  time.Time `json:"ended,omitzero"`
	Reason string    `json:"reason"`
	// Services had other backends than in the log, and are sorted. More says that there were too many to list.
	Services []string `json:"services"`
	More     bool     `json:"more,omitempty"`
	// Probed says that the node's own probes have changed some backends. OnlyProbes says that nothing else could, because
	// the node has no orchestrator.
	Probed     bool `json:"probed,omitempty"`
	OnlyProbes bool `json:"onlyProbes,omitempty"`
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
	stream := Streams + node
	return stream[:min(len(stream), log.MaxNoteStreamBytes)]
}

// Event returns the note that a node appends after view.
func (p Period) Event(view fsm.View, node string) (*eventpb.Event, error) {
	p.Previous = view.StreamRevision("note/" + Stream(node))
	text, err := json.Marshal(p)
	return &eventpb.Event{Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: Stream(node), Json: string(text)}}}, err
}

// Involves reports whether the connection of an answer may pass a node. A client from outside may enter at any node.
func Involves(node string, a *verdict.Answer) bool {
	client := nodeOf(a.From)
	endsThere := func(to *verdict.Answer) bool { return nodeOf(to.To) == node }
	if client == node || endsThere(a) {
		return true
	}
	return a.Service != nil && (client == "" || slices.ContainsFunc(a.Service.Backends, endsThere))
}

func nodeOf(p verdict.Party) string {
	switch {
	case p.Endpoint != nil:
		return p.Endpoint.Node
	case p.Node != nil:
		return p.Node.Name
	}
	return ""
}

// Caveat returns a sentence if this period of a node concerns an answer for a time, else "".
func (p Period) Caveat(node string, a *verdict.Answer, askedNS int64) string {
	if !Involves(node, a) || !p.Covers(askedNS) {
		return ""
	}
	listed := a.Service != nil && slices.Contains(p.Services, a.Service.Ref.String())
	mayDiffer := listed || (a.Service != nil && p.More)
	switch {
	case mayDiffer && p.Probed:
		return fmt.Sprintf("%s, node %s had no leader, and chose the backends of service %s itself. The log does not know which they were.",
			p.when(), node, a.Service.Ref)
	case listed:
		return fmt.Sprintf("%s, node %s took the backends of service %s from Kubernetes itself. The log does not know which they were.",
			p.when(), node, a.Service.Ref)
	case p.OnlyProbes:
		return ""
	}
	return p.doubt(node)
}

func (p Period) doubt(node string) string {
	return fmt.Sprintf(
		"%s, node %s could not rely on the log. The log does not know the pods, policies and backends that were in force there.", p.when(), node,
	)
}

// Covers reports whether a time is in the period. The zero Period has none.
func (p Period) Covers(ns int64) bool {
	at := time.Unix(0, ns)
	return !p.Began.IsZero() && !at.Before(p.Began) && (p.Ended.IsZero() || !at.After(p.Ended))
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
	isPod := func(p verdict.Party) bool { return p.Endpoint != nil && p.Endpoint.WorkloadUID != "" }
	hasNode := a.From.Node != nil || a.To.Node != nil
	hasPod := isPod(a.From) || isPod(a.To)
	if a.Service == nil && !hasNode && !hasPod {
		return ""
	}
	text := func(p Period, node string) string { return p.Caveat(node, a, askedNS) }
	client := nodeOf(a.From) // it chooses the backend, so its note says most
	if found := search(ctx, records, newest(), a.Revision, func(node string) bool { return node == client }, text); found != "" {
		return found
	}
	return search(ctx, records, newest(), a.Revision, func(node string) bool { return node != client && Involves(node, a) }, text)
}

// UnknownPods returns a sentence if the log may have lacked pods at a revision and a time, else "".
func UnknownPods(ctx context.Context, records Records, newest fsm.View, at log.Revision, askedNS int64) string {
	return search(ctx, records, newest, at, func(string) bool { return true }, func(p Period, node string) string {
		if p.OnlyProbes || !p.Covers(askedNS) {
			return ""
		}
		return p.doubt(node)
	})
}

// search returns the first text for the notes that some nodes have appended after a revision.
func search(
	ctx context.Context, records Records, newest fsm.View, after log.Revision, nodes func(string) bool, text func(Period, string) string,
) string {
	for n := range newest.Notes() {
		node, ok := strings.CutPrefix(n.Stream, Streams)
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
	byAgent := e.GetActor().GetRole() == eventpb.Role_ROLE_NODE && e.GetOrigin().GetNode() == node
	if err != nil || !byAgent || p.Previous >= at {
		return p, fmt.Errorf("the agent of %s has not written this note", node)
	}
	return p, nil
}
