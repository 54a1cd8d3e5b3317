package main

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/log/history"
	"github.com/varve-net/varve/policy"
)

// logWriter appends events in the order of their times. After an error it does nothing.
type logWriter struct {
	history     *history.History
	state       *fsm.State
	seq, dnsSeq uint64
	times       []int64 // of each revision
	err         error
}

// revisionAt returns the revision in force at a time.
func (w *logWriter) revisionAt(ns int64) log.Revision {
	n, _ := slices.BinarySearch(w.times, ns+1)
	return log.Revision(n)
}

// fact appends an event of the node.
func (w *logWriter) fact(at time.Time, e *eventpb.Event) {
	seq := &w.seq
	if e.GetDnsChanged() != nil {
		seq = &w.dnsSeq
	}
	*seq++
	e.JournalSeq, e.Actor = *seq, &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "agent:" + node}
	w.add(at, e)
}

// change appends an event of a user.
func (w *logWriter) change(at time.Time, user string, e *eventpb.Event) {
	e.Actor = &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "tls:name=" + user + ",id=k3v7w2ma"}
	w.add(at, e)
}

func (w *logWriter) endpoint(at time.Time, namespace, name string, addr netip.Addr) {
	app, _, _ := strings.Cut(name, "-")
	w.fact(at, &eventpb.Event{Payload: &eventpb.Event_EndpointCreated{EndpointCreated: &eventpb.EndpointCreated{
		Ref:         &eventpb.EndpointRef{Namespace: namespace, Name: name},
		Incarnation: 1,
		Node:        node,
		Labels:      map[string]string{"app": app},
		Addresses:   [][]byte{addr.AsSlice()},
		Mac:         append([]byte{2, 0}, addr.AsSlice()...),
	}}})
}

func (w *logWriter) policy(at time.Time, user, manifest string) {
	policies, _, err := policy.Parse("policy.yaml", []byte(manifest), policy.Options{Cluster: cluster})
	if err != nil {
		w.err = err
		return
	}
	w.change(at, user, &eventpb.Event{Payload: &eventpb.Event_PolicySet{PolicySet: policies[0].Set}})
}

func (w *logWriter) add(at time.Time, e *eventpb.Event) {
	if w.err == nil {
		w.err = w.write(at, e)
	}
}

func (w *logWriter) write(at time.Time, e *eventpb.Event) (err error) {
	e.TimeUnixNs, e.Origin = at.UnixNano(), &eventpb.Origin{Cluster: cluster, Node: node}
	e.Stream, err = log.StreamOf(e)
	if err != nil {
		return err
	}
	b, err := log.Marshal(e)
	if err != nil {
		return err
	}
	r, result, err := w.state.Apply(b)
	if err != nil {
		return fmt.Errorf("%s: %w", e.Stream, err)
	}
	if result.Outcome != log.OutcomeApplied {
		return fmt.Errorf("%s: %v", e.Stream, result)
	}
	w.times = append(w.times, r.TimeNS)
	return w.history.Append([]log.Record{r})
}
