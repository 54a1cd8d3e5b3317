package audit

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/flows"
)

const (
	// maxFlows is how many of the newest drops one call returns.
	maxFlows = 1000
	// floodFlows is how many of them make their clients' namespace a flood, which the next call leaves out.
	floodFlows = maxFlows / 10
	// maxFloodCalls limits the calls that look behind floods.
	maxFloodCalls = 3
	// maxBrokenPorts limits the ports for which a call looks for connections that worked before.
	maxBrokenPorts = 20
)

// sample has dropped flows of all nodes. A flow may be there several times.
type sample struct {
	flows   []*varvev1.Flow
	broken  map[droppedConnection]bool // those that worked before
	partial bool                       // there were more flows
	silent  string                     // a node that has not answered
}

// droppedConnection has the names of the API's map: "shop/web", "shop/db", "5432/tcp".
type droppedConnection struct{ from, to, port string }

// sampler takes a sample.
type sampler struct {
	sample
	api   http.Handler
	since string
}

// takeSample reads the drops since a time. If there are too many, it asks again for those that a scan may hide.
func takeSample(ctx context.Context, api http.Handler, view fsm.View, since time.Time) (*sample, error) {
	s := &sampler{api: api, since: since.UTC().Format(time.RFC3339Nano)}
	newest, err := s.observe(ctx, &varvev1.FlowFilter{})
	if err != nil || len(newest) == 0 {
		return &s.sample, err
	}
	ports, err := s.findBroken(ctx)
	if err != nil || !s.partial {
		return &s.sample, err
	}
	if len(ports) > 0 {
		if _, err := s.observe(ctx, &varvev1.FlowFilter{Ports: ports}); err != nil {
			return nil, err
		}
	}
	if _, err := s.observe(ctx, &varvev1.FlowFilter{Map: &varvev1.MapFilter{From: "world"}}); err != nil {
		return nil, err
	}
	return &s.sample, s.lookBehindFloods(ctx, view, newest)
}

// lookBehindFloods asks for the clients of those namespaces that have not filled an earlier response.
func (s *sampler) lookBehindFloods(ctx context.Context, view fsm.View, newest []*varvev1.Flow) (err error) {
	var quiet []string // "shop/"
	for w := range view.Workloads() {
		quiet = append(quiet, w.Ref.Namespace+"/")
	}
	slices.Sort(quiet)
	quiet = slices.Compact(quiet)
	for range maxFloodCalls {
		counts := map[string]int{}
		for _, f := range newest {
			counts[namespaceOf(f.GetSource().GetPod())+"/"]++
		}
		quiet = slices.DeleteFunc(quiet, func(namespace string) bool { return counts[namespace] >= floodFlows })
		if len(quiet) == 0 {
			return nil
		}
		newest, err = s.observe(ctx, &varvev1.FlowFilter{FromPods: quiet})
		if err != nil || len(newest) < maxFlows {
			return err
		}
	}
	return nil
}

// observe adds the newest drops that match a filter to the sample, and returns them.
func (s *sampler) observe(ctx context.Context, filter *varvev1.FlowFilter) (found []*varvev1.Flow, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	filter.Verdicts = []string{flows.Dropped.String()}
	filter.Map = cmp.Or(filter.Map, new(varvev1.MapFilter)) // for the names of the ends
	stream, err := flowClient(s.api).Observe(ctx,
		connect.NewRequest(&varvev1.ObserveRequest{Since: s.since, Last: maxFlows, AllNodes: true, Filter: filter}))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	for stream.Receive() {
		if f := stream.Msg().GetFlow(); f != nil {
			found = append(found, f)
		}
		for _, n := range stream.Msg().GetCoverage().GetNodes() {
			if n.Problem != "" {
				s.silent = n.Node
			}
		}
	}
	s.flows = append(s.flows, found...)
	s.partial = s.partial || len(found) >= maxFlows
	return found, stream.Err()
}

// findBroken notes the connections that worked before, and returns the ports of those that broke last.
func (s *sampler) findBroken(ctx context.Context) (ports []uint32, err error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	timeline, err := trafficClient(s.api).Timeline(ctx, connect.NewRequest(&varvev1.TimelineRequest{Since: s.since, Parts: 1}))
	if err != nil {
		return nil, err
	}
	s.broken = map[droppedConnection]bool{}
	for _, b := range slices.Backward(timeline.Msg.Breaks) {
		s.broken[droppedConnection{from: b.From, to: b.To, port: b.Port}] = true
		p, err := ParsePort(b.Port)
		if err == nil && len(ports) < maxBrokenPorts && !slices.Contains(ports, uint32(p.Number)) {
			ports = append(ports, uint32(p.Number))
		}
	}
	return ports, nil
}
