package traffic

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/internal/audit"
	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/fanout"
)

// askTraffic asks all other nodes and calls take with each answer. It returns the nodes that did not answer.
func askTraffic[T any](ctx context.Context, nodes fanout.Nodes, ask func(context.Context, varvev1connect.TrafficServiceClient) (*connect.Response[T], error), take func(*T)) (silent []*varvev1.SilentNode) {
	ctx, cancel := context.WithTimeout(ctx, fanout.Timeout)
	defer cancel()
	fanout.Ask(ctx, nodes, func(ctx context.Context, o fanout.Node) (*connect.Response[T], error) {
		return ask(ctx, varvev1connect.NewTrafficServiceClient(o.ForQuery().HTTP, o.URL))
	}, func(node string, answer *connect.Response[T], err error) {
		switch {
		case err == nil:
			take(answer.Msg)
		case connect.CodeOf(err) == connect.CodeUnimplemented:
			silent = append(silent, &varvev1.SilentNode{Node: node, Reason: fanout.Problem(err)})
		case connect.CodeOf(err) != connect.CodeNotFound:
			silent = append(silent, &varvev1.SilentNode{Node: node, Reason: err.Error()})
		}
	})
	slices.SortFunc(silent, func(a, b *varvev1.SilentNode) int { return strings.Compare(a.Node, b.Node) })
	return silent
}

// addTimeline adds the timeline of another node, for the same time.
func addTimeline(to, more *varvev1.TimelineResponse) {
	for i, p := range more.Parts {
		if i < len(to.Parts) {
			to.Parts[i].Allowed += p.Allowed
			to.Parts[i].Refused += p.Refused
			to.Parts[i].Broken += p.Broken
		}
	}
	to.Breaks = append(to.Breaks, more.Breaks...)
	if from := more.RecordedFromUnixNs; from != 0 && (to.RecordedFromUnixNs == 0 || from < to.RecordedFromUnixNs) {
		to.RecordedFromUnixNs = from
	}
}

// trafficMap collects the data of a traffic map. It has each workload and each connection once.
type trafficMap struct {
	out     *varvev1.TrafficMapResponse
	parties map[string]uint32
	lines   map[lineKey]*varvev1.TrafficLine
}

type lineKey struct {
	from, to uint32
	port     string
}

func newTrafficMap() *trafficMap {
	return &trafficMap{out: new(varvev1.TrafficMapResponse), parties: map[string]uint32{}, lines: map[lineKey]*varvev1.TrafficLine{}}
}

func (s *trafficMap) index(p flows.Party) uint32 {
	i, ok := s.parties[p.Name]
	if !ok {
		i = uint32(len(s.out.Parties))
		s.parties[p.Name] = i
		s.out.Parties = append(s.out.Parties, &varvev1.TrafficParty{Name: p.Name, Kind: varvev1.TrafficParty_Kind(p.Kind)})
	}
	return i
}

func (s *trafficMap) party(p flows.Party) *varvev1.TrafficParty { return s.out.Parties[s.index(p)] }

func (s *trafficMap) add(way flows.Edge, l *EdgeStats) {
	line := &varvev1.TrafficLine{
		From: s.index(way.From), To: s.index(way.To), Port: way.PortText(), Allowed: l.Allowed, Refused: l.Refused, Audited: l.Audited,
	}
	if l.Refused > 0 {
		line.Reason, line.RefusedBy, line.RefusedSinceUnixNs, line.WorkedUntilUnixNs = l.Reason.String(), convert.Direction(l.Side), l.SinceNS, l.WorkedNS
		line.RefusedUnixNs = l.RefusedNS
		line.Refusal = audit.RefusalProto(&l.Request)
	}
	failed := l.Failed()
	line.Failed, line.FailedUnixNs = failed.Count, failed.LastNS
	if l.failures != nil {
		line.AnsweredUnixNs = l.failures.answered.LastNS
	}
	l.fill(line, way.Protocol)
	s.out.CountsLongerTime = s.out.CountsLongerTime || l.LongerTime
	s.addLine(line)
}

func (s *trafficMap) addLine(l *varvev1.TrafficLine) {
	key := lineKey{l.From, l.To, l.Port}
	have := s.lines[key]
	if have == nil {
		s.lines[key] = l
		s.out.Lines = append(s.out.Lines, l)
		return
	}
	have.Allowed += l.Allowed
	have.Refused += l.Refused
	have.Audited += l.Audited
	have.Failed += l.Failed
	have.FailedUnixNs = max(have.FailedUnixNs, l.FailedUnixNs)
	have.AnsweredUnixNs = max(have.AnsweredUnixNs, l.AnsweredUnixNs)
	have.RefusedUnixNs = max(have.RefusedUnixNs, l.RefusedUnixNs)
	mergeTransfers(have, l)
	// Prefer the node on which the connection had worked before. If it had worked on both or on neither, prefer the
	// node with the earlier first drop.
	worked, has := l.WorkedUntilUnixNs != 0, have.WorkedUntilUnixNs != 0
	if l.Refused > 0 && (have.Reason == "" || worked && !has || worked == has && l.RefusedSinceUnixNs < have.RefusedSinceUnixNs) {
		have.Reason, have.RefusedBy, have.Refusal = l.Reason, l.RefusedBy, l.Refusal
		have.RefusedSinceUnixNs, have.WorkedUntilUnixNs = l.RefusedSinceUnixNs, l.WorkedUntilUnixNs
	}
}

// merge adds the map of another node.
func (s *trafficMap) merge(more *varvev1.TrafficMapResponse) {
	s.out.CountsLongerTime = s.out.CountsLongerTime || more.CountsLongerTime
	at := make([]uint32, len(more.Parties))
	for i, p := range more.Parties {
		at[i] = s.index(flows.Party{Name: p.Name, Kind: flows.PartyKind(p.Kind)})
	}
	for _, l := range more.Lines {
		if int(l.From) < len(at) && int(l.To) < len(at) {
			l.From, l.To = at[l.From], at[l.To]
			s.addLine(l)
		}
	}
}

// maxRequestBreaks is how many breaks of requests and names a timeline has for one connection: the oldest ones.
const maxRequestBreaks = 16

// limitRequestBreaks sorts breaks by their beginning, and leaves out those above maxRequestBreaks.
func limitRequestBreaks(all []*varvev1.TrafficBreak) []*varvev1.TrafficBreak {
	slices.SortFunc(all, func(a, b *varvev1.TrafficBreak) int { return cmp.Compare(a.FromUnixNs, b.FromUnixNs) })
	seen := map[[3]string]int{}
	return slices.DeleteFunc(all, func(b *varvev1.TrafficBreak) bool {
		if b.Refusal == nil {
			return false
		}
		connection := [...]string{b.From, b.To, b.Port}
		seen[connection]++
		return seen[connection] > maxRequestBreaks
	})
}
