package fsm

import (
	"fmt"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Decoded is an event that was prepared for ApplyDecoded. It can be reused for the next
// event. Do not copy it.
type Decoded struct {
	decoder     log.Decoder
	bytes       []byte
	event       *eventpb.Event
	leaf        log.Hash
	request     requestID
	fingerprint log.Hash // only if the request id is remembered
	err         error

	// Results of the checks that depend only on the event. Apply rejects an event by the
	// first of these errors: role, stream, payloadErr.
	kind       log.Kind
	roleErr    error // if the kind is unknown, or the actor may not append it
	streamErr  error // if the stream or the journal sequence number is wrong
	policy     *policy.Policy
	policies   []*policy.Policy
	endpoint   Endpoint // as the event describes it; copy its strings before you keep them
	workload   []byte   // workloadKey of endpoint
	payloadErr error
}

// Decode does the part of Apply that does not need the state, which is half of the
// work. So a replay can decode events in several goroutines, and apply them in one.
// The caller must not change the bytes until the event has been applied.
func (d *Decoded) Decode(event []byte) {
	d.bytes, d.kind, d.roleErr, d.streamErr = event, 0, nil, nil
	d.policy, d.policies, d.payloadErr = nil, nil, nil
	if d.event, d.err = d.decoder.Unmarshal(event); d.err != nil {
		return
	}
	d.leaf = log.Leaf(event)
	if hasRequestID(d.event) {
		d.request, d.fingerprint = newRequestID(d.event.RequestId), log.Fingerprint(event, d.event)
	}
	d.check()
}

// check does the checks that do not need the state.
func (d *Decoded) check() {
	e := d.event
	if d.kind, d.roleErr = checkRole(e); d.roleErr != nil {
		return
	}
	if d.streamErr = checkStream(e, d.kind); d.streamErr != nil {
		return
	}
	switch p := e.Payload.(type) {
	case *eventpb.Event_PolicySet:
		d.policy, d.payloadErr = policy.CompileStored(p.PolicySet)
	case *eventpb.Event_EndpointCreated, *eventpb.Event_EndpointUpdated:
		d.checkEndpoint(maxLabels)
	case *eventpb.Event_SnapshotStaged:
		d.policies, d.payloadErr = compileAll(p.SnapshotStaged.Policies)
	}
}

// checkEndpoint checks an EndpointCreated or an EndpointUpdated.
func (d *Decoded) checkEndpoint(labelLimit int) {
	if updated, ok := d.event.Payload.(*eventpb.Event_EndpointUpdated); ok {
		d.endpoint, d.payloadErr = endpointChanges(updated.EndpointUpdated, labelLimit)
	} else {
		d.endpoint, d.payloadErr = endpointRow(d.event.GetEndpointCreated(), labelLimit)
	}
	d.workload = workloadKey(d.workload[:0], &d.endpoint)
}

// endpointErr returns the result of checkEndpoint for this state. Decode knows no state, so it has used the lower limit.
func (s *State) endpointErr(d *Decoded) error {
	if d.payloadErr != nil || len(d.endpoint.Labels) > maxLabels {
		d.checkEndpoint(s.labelLimit())
	}
	return d.payloadErr
}

// hasRequestID reports whether the event's request id is kept, to recognize a repetition.
func hasRequestID(e *eventpb.Event) bool {
	return e.RequestId != "" && len(e.RequestId) <= maxRequestID
}

// checkRole returns the event's kind, and an error if the actor may not append it.
func checkRole(e *eventpb.Event) (log.Kind, error) {
	if len(e.RequestId) > maxRequestID {
		return 0, fmt.Errorf("request_id: %d bytes, at most %d are allowed", len(e.RequestId), maxRequestID)
	}
	if (e.Session == 0) != (e.SessionSeq == 0) {
		return 0, fmt.Errorf("session: %d with session_seq %d; give both or none", e.Session, e.SessionSeq)
	}
	kind, err := log.KindOf(e)
	if err != nil {
		return 0, err
	}
	return kind, log.Authorize(e)
}

func checkStream(e *eventpb.Event, kind log.Kind) error {
	if err := log.CheckStream(e); err != nil {
		return err
	}
	if e.JournalSeq != 0 && (!kind.IsNodeFact() || e.Actor.Role != eventpb.Role_ROLE_NODE) {
		return fmt.Errorf("journal_seq: %d, but only facts about a node have such a number, and %s is not one", e.JournalSeq, kind)
	}
	return nil
}

// Event returns the decoded event, or nil if the bytes are none. It is valid until the next call of Decode. Do not change it.
func (d *Decoded) Event() *eventpb.Event {
	if d.err != nil {
		return nil
	}
	return d.event
}
