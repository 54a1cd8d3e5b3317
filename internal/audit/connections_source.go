package audit

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/fanout"
)

const (
	// maxAsked limits the nodes of one query. A smaller cluster is asked as a whole, since earlier pods may have run anywhere.
	maxAsked = 32
	// askTimeout has room for a patient query.
	askTimeout = overdue + 800*time.Millisecond
)

// source asks the nodes for one question.
type source struct {
	*ConnectionReader
	mu     sync.Mutex
	failed map[string]*EvidenceRecord // they are not asked again
}

// Source returns the flows of the cluster for one question.
func (r *ConnectionReader) Source() EvidenceSource {
	return (&source{ConnectionReader: r, failed: map[string]*EvidenceRecord{}}).ask
}

func (s *source) ask(ctx context.Context, q EvidenceQuery) []*EvidenceRecord {
	var others []fanout.Node
	if s.OtherNodes != nil {
		others = s.OtherNodes()
	}
	names := s.nodesFor(q, others)
	records := make([]*EvidenceRecord, len(names))
	var asking sync.WaitGroup
	for i, name := range names {
		if i >= maxAsked {
			records[i] = &EvidenceRecord{Node: name, Problem: "too many nodes have an end of this connection; ask about one pod"}
			continue
		}
		asking.Go(func() { records[i] = s.askOnce(ctx, name, others, q) })
	}
	asking.Wait()
	return records
}

// nodesFor returns the nodes of a query, and the others if there are few. It leaves out dead ones, which would only take time.
func (s *source) nodesFor(q EvidenceQuery, others []fanout.Node) []string {
	if s.Node == recorded.Node {
		return []string{s.Node}
	}
	names := slices.Clone(q.Nodes)
	add := func(name string) {
		if !slices.Contains(names, name) && !s.Log.View().Condition(name).Dead {
			names = append(names, name)
		}
	}
	if len(others) >= maxAsked && len(names) > 0 {
		return names
	}
	add(s.Node)
	for _, o := range others {
		add(o.Name)
	}
	return names
}

func (s *source) askOnce(ctx context.Context, name string, others []fanout.Node, q EvidenceQuery) *EvidenceRecord {
	s.mu.Lock()
	record := s.failed[name]
	s.mu.Unlock()
	if record != nil {
		return record
	}
	var err error
	switch i := slices.IndexFunc(others, func(o fanout.Node) bool { return o.Name == name }); {
	case name == s.Node:
		record, err = s.Own(ctx, q)
	case i >= 0:
		record, err = s.askNode(ctx, others[i].ForQuery(), q)
	default:
		record, err = s.archived(ctx, name, q)
	}
	if err == nil {
		return record
	}
	code := connect.CodeOf(err)
	record = &EvidenceRecord{
		Node:    name,
		Problem: fanout.Problem(err),
		Silent:  code == connect.CodeUnavailable || code == connect.CodeDeadlineExceeded,
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.failed[name] = record
	return record
}

func (s *source) askNode(ctx context.Context, o fanout.Node, q EvidenceQuery) (*EvidenceRecord, error) {
	if !s.Records.Archive {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, askTimeout)
		defer cancel()
	}
	resp, err := varvev1connect.NewAuditServiceClient(o.HTTP, o.URL).Connections(ctx, connect.NewRequest(requestOf(q)))
	if err != nil {
		return nil, err
	}
	return recordOf(o.Name, resp.Msg), nil
}

// archived reads the summaries of a node that cannot be called.
func (s *source) archived(ctx context.Context, node string, q EvidenceQuery) (*EvidenceRecord, error) {
	toNS := cmp.Or(q.ToNS, s.Records.Now().UnixNano())
	record, err := s.Records.Archived(ctx, node, toNS, &varvev1.FlowPeriod{FromUnixNs: q.FromNS, ToUnixNs: toNS})
	if err != nil {
		return nil, err
	}
	if !record.Coverage.Archived {
		return &EvidenceRecord{Node: node, Problem: "neither its agent nor its summaries are at hand"}, nil
	}
	c := NewCollector(q)
	c.Record.Node, c.Record.BeginsNS = node, record.Coverage.RecordedFromUnixNs
	flow := func(f *flows.Flow) error { c.Add(f); return nil }
	gap := func(g flows.Gap) error { c.Record.Gaps = append(c.Record.Gaps, g); return nil }
	return &c.Record, record.Read(ctx, record.FromNS, record.ToNS, flow, gap)
}
