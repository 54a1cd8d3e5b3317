package sqltable

import (
	"context"
	"errors"
	"sync"

	"connectrpc.com/connect"
	"golang.org/x/sync/semaphore"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/fanout"
)

// maxRelayed is how many nodes send at the same time. Each fills a receive buffer while the client is slow.
const maxRelayed = 4

// errSentBefore keeps the copy of a record from being read after its node has failed in the middle of its answer.
var errSentBefore = errors.New("some of its rows were sent already")

// relay passes the rows of all nodes to one client. It is safe for concurrent use.
type relay struct {
	period *varvev1.FlowPeriod
	turns  *semaphore.Weighted
	begun  sync.Map // has the nodes of which rows were sent

	mu   sync.Mutex
	send func(*varvev1.FlowRows) error
}

func newRelay(period *varvev1.FlowPeriod, send func(*varvev1.FlowRows) error) *relay {
	return &relay{period: period, turns: semaphore.NewWeighted(maxRelayed), send: send}
}

func (r *relay) rows(node string, file []byte) error {
	r.begun.Store(node, true)
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.send(&varvev1.FlowRows{Node: node, Parquet: file})
}

func (r *relay) progress(p *varvev1.FlowProgress) {
	r.mu.Lock()
	defer r.mu.Unlock()
	_ = r.send(&varvev1.FlowRows{NodesDone: p.NodesDone, Nodes: p.Nodes}) // the last message fails too
}

func (r *relay) local(ctx context.Context, record *flows.NodeRecord) (*varvev1.NodeFlowRows, error) {
	if _, ok := r.begun.Load(record.Node); ok {
		return nil, errSentBefore
	}
	return sendRows(ctx, record, func(file []byte) error { return r.rows(record.Node, file) })
}

func (r *relay) remote(ctx context.Context, o fanout.Node) (*varvev1.NodeFlowRows, error) {
	if err := r.turns.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer r.turns.Release(1)
	stream, err := varvev1connect.NewTableServiceClient(o.HTTP, o.URL).ReadNodeFlowRows(ctx, connect.NewRequest(r.period))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	for stream.Receive() {
		if stream.Msg().Coverage != nil {
			return stream.Msg(), nil
		}
		if err := r.rows(o.Name, stream.Msg().Parquet); err != nil {
			return nil, err
		}
	}
	return nil, stream.Err()
}
