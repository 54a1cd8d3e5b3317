package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
)

const (
	// DefaultFlowsMaxAge is how long archived flows are kept.
	DefaultFlowsMaxAge = 30 * day
	// maxNodeBytes limits the archived flows of one node. The oldest ones are deleted first.
	maxNodeBytes = 256 << 20
	// maxDayBytes limits the objects of a day that become one. zstd makes flows less than 8 times smaller.
	maxDayBytes = flows.MaxSummaryBytes / 8
	// maxAhead is how far a summary may reach into the future. Later ones would have to wait for its end.
	maxAhead = 10 * time.Minute
	// sweepEvery is how often the leader tidies the folders of all nodes, also of those that send nothing.
	sweepEvery = time.Hour
)

// FlowFolder is the part of an archive that has the flows. It is safe for concurrent use, also by several voters.
// Readers set no field.
type FlowFolder struct {
	// MaxAge is how long flows are kept.
	MaxAge time.Duration
	// Changed decides which flows may become one when summaries are merged.
	Changed flows.PolicyChanged
	// Admit returns an error if this node must not write to the archive.
	Admit func() error

	objects *Archive // with flowRoot
	log     *Archive // with root
	now     func() time.Time
	remover remover
	tables  *TableWriter // nil: there are no Parquet tables

	mu   sync.Mutex
	ends map[string]flowEnds // by node
}

// flowEnds has the times at which the oldest and the newest object of a node begin.
type flowEnds struct{ oldestNS, newestNS int64 }

var _ FlowStore = (*FlowFolder)(nil)

// Flows returns the flows in the archive.
func (a *Archive) Flows() *FlowFolder {
	return &FlowFolder{objects: a.beside(flowRoot), now: time.Now, log: a, ends: map[string]flowEnds{}}
}

// Nodes returns the names of the nodes that have a folder, sorted.
func (f *FlowFolder) Nodes(ctx context.Context) (nodes []string, err error) {
	entries, err := f.objects.store.entries(ctx, "")
	for _, name := range slices.Sorted(maps.Keys(entries)) {
		if node, isFolder := strings.CutSuffix(name, "/"); isFolder && checkNodeName(node) == nil {
			nodes = append(nodes, node)
		}
	}
	return nodes, f.objects.explain("list", "", err)
}

// checkNodeName refuses a name that would lead out of the folder.
func checkNodeName(node string) error {
	if node == "" || node[0] == '.' || strings.ContainsAny(node, `/\`) {
		return fmt.Errorf("%q is not the name of a node", node)
	}
	return nil
}

// List implements [FlowStore].
func (f *FlowFolder) List(ctx context.Context, node string) (map[string]int64, error) {
	if err := checkNodeName(node); err != nil {
		return nil, err
	}
	entries, err := f.objects.store.entries(ctx, node+"/")
	return sizesOf(entries), f.objects.explain("list", node, err)
}

func sizesOf(entries map[string]entry) map[string]int64 {
	sizes := make(map[string]int64, len(entries))
	for name, e := range entries {
		sizes[name] = e.size
	}
	return sizes
}

// listForAdd is like listFlows. In a store that deletes nothing, a folder grows without end. There it lists only the
// newest objects, and whole is false. span is the period of all objects.
func (f *FlowFolder) listForAdd(ctx context.Context, node string) (used, unused []flowObject, span FlowSpan, whole bool, err error) {
	f.mu.Lock()
	last, known := f.ends[node]
	f.mu.Unlock()
	if known && f.remover.deniedSince(f.now().Add(-keptFor)) {
		entries, err := f.log.beside(f.objects.root+"/"+node).store.list(ctx, fmt.Sprintf("%020d", last.newestNS))
		if err != nil {
			return nil, nil, span, false, f.objects.explain("list", node, err)
		}
		used, _ = sortFlows(sizesOf(entries))
		span = FlowSpan{last.oldestNS, spanOf(used).ToNS}
	}
	whole = len(used) == 0
	if whole {
		used, unused, err = listFlows(ctx, f, node)
		span = spanOf(used)
	}
	if len(used) > 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.ends[node] = flowEnds{span.FromNS, used[len(used)-1].FromNS}
	}
	return used, unused, span, whole, err
}

// Get implements [FlowStore].
func (f *FlowFolder) Get(ctx context.Context, node, name string) ([]byte, error) {
	o, ok := parseFlowObject(name)
	if !ok {
		return nil, fmt.Errorf("%q is not the name of an object with flows", name)
	}
	if err := checkNodeName(node); err != nil {
		return nil, err
	}
	return f.objects.get(ctx, node+"/"+name, o.size)
}

// Add implements [FlowStore]. It also tidies the node's folder.
func (f *FlowFolder) Add(ctx context.Context, node string, encoded []byte) (FlowSpan, error) {
	if err := f.Admit(); err != nil {
		return FlowSpan{}, err
	}
	used, unused, archived, whole, err := f.listForAdd(ctx, node)
	if err != nil || len(encoded) == 0 {
		return archived, err
	}
	summary, err := flows.ParseSummary(encoded)
	if err != nil {
		return FlowSpan{}, fmt.Errorf("summary of node %s: %w", node, err)
	}
	var span FlowSpan
	span.FromNS, span.ToNS = summary.Span()
	if ahead := time.Unix(0, span.ToNS).Sub(f.now()); ahead > maxAhead {
		return FlowSpan{}, fmt.Errorf("the flows of node %s end %s in the future; correct the clocks", node, ahead.Round(time.Second))
	}
	if span.FromNS < max(1, archived.ToNS) || span.FromNS == span.ToNS {
		return archived, nil
	}
	if _, err := f.put(ctx, node, span, summary); err != nil {
		return FlowSpan{}, err
	}
	archived = FlowSpan{cmp.Or(archived.FromNS, span.FromNS), span.ToNS}
	if !whole {
		return archived, nil
	}
	// Only a listing proves that an object is complete, so the new one waits for the next call.
	return archived, f.tidy(ctx, node, used, unused)
}

func (f *FlowFolder) put(ctx context.Context, node string, span FlowSpan, summary *flows.Summary) (flowObject, error) {
	z, err := encoder()
	if err != nil {
		return flowObject{}, err
	}
	raw, err := summary.Encode()
	if err != nil {
		return flowObject{}, err
	}
	data := z.EncodeAll(raw, nil)
	o := flowObject{FlowSpan: span, flows: summary.Len(), size: int64(len(data)), crc: log.Checksum(data)}
	return o, f.objects.create(ctx, node+"/"+o.name(), data)
}

// tidy deletes the objects of a node that are too old, too many, or replaced by others, and merges some of the rest.
func (f *FlowFolder) tidy(ctx context.Context, node string, used, unused []flowObject) error {
	oldestNS, size := f.now().Add(-f.MaxAge).UnixNano(), int64(0)
	keep := len(used)
	for keep > 0 && used[keep-1].ToNS >= oldestNS && size+used[keep-1].size <= maxNodeBytes {
		keep, size = keep-1, size+used[keep-1].size
	}
	// The replaced ones go first. Otherwise they would be read again in the place of a deleted one.
	unneeded := slices.DeleteFunc(unused, func(o flowObject) bool {
		return o.ToNS >= oldestNS && !slices.ContainsFunc(used, func(u flowObject) bool { return u.FromNS <= o.FromNS && o.ToNS <= u.ToNS })
	})
	for _, o := range append(unneeded, used[:keep]...) {
		if kept, err := f.remover.remove(ctx, f.objects, node+"/"+o.name(), f.now()); kept || err != nil {
			return err
		}
	}
	if parts := f.tables.mergeable(node, used[keep:], f.now()); parts != nil && !f.remover.deniedSince(f.now().Add(-keptFor)) {
		return f.merge(ctx, node, parts)
	}
	return nil
}

// groupBy splits objects by the hour or day in which they begin.
func groupBy(objects []flowObject, unit time.Duration) (groups [][]flowObject) {
	for start, i := 0, 1; i <= len(objects); i++ {
		if i == len(objects) || objects[i].in(unit) != objects[start].in(unit) {
			groups, start = append(groups, objects[start:i]), i
		}
	}
	return groups
}

// flowsToMerge returns neighbours that should become one object, or nil. Those of an hour always do. Those of a day do
// when it is two days old, if no flow can get lost.
func flowsToMerge(objects []flowObject, now time.Time) []flowObject {
	for _, hour := range groupBy(objects, time.Hour) {
		if over := hour[0].in(time.Hour) < now.UnixNano()/int64(time.Hour); len(hour) >= mergeCount || (over && len(hour) > 1) {
			return hour
		}
	}
	for _, group := range groupBy(objects, day) {
		count, size := 0, int64(0)
		for _, o := range group {
			count, size = count+o.flows, size+o.size
		}
		fits := count <= flows.MaxSummaryFlows && size <= maxDayBytes
		if len(group) > 1 && group[0].in(day) < now.UnixNano()/int64(day)-2 && fits {
			return group
		}
	}
	return nil
}

// merge writes one object for several. The period of a damaged one becomes a gap.
func (f *FlowFolder) merge(ctx context.Context, node string, parts []flowObject) error {
	data, err := fetchFlows(ctx, f, node, parts)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // another voter has merged them
	}
	if err != nil {
		return err
	}
	merged := new(flows.Summary)
	for i, o := range parts {
		summary, err := o.decode(node, data[i])
		if err == nil {
			merged.Append(summary, f.Changed)
		} else if !errors.Is(err, log.ErrCorrupt) {
			return err
		}
	}
	if fromNS, _ := merged.Span(); fromNS == 0 {
		return nil // all are damaged, and readers say so
	}
	_, err = f.put(ctx, node, spanOf(parts), merged)
	return err
}

// Sweep tidies the folders of all nodes once.
func (f *FlowFolder) Sweep(ctx context.Context) error {
	if err := f.Admit(); err != nil {
		return err
	}
	nodes, err := f.Nodes(ctx)
	for _, node := range nodes {
		if failed := f.sweepNode(ctx, node); failed != nil {
			err = failed
		}
	}
	return err
}

func (f *FlowFolder) sweepNode(ctx context.Context, node string) error {
	used, unused, err := listFlows(ctx, f, node)
	if err != nil {
		return err
	}
	return f.tidy(ctx, node, used, unused)
}

// SweepWhile calls [FlowFolder.Sweep] every hour if this node leads, until ctx ends. failed gets the errors.
// In a store that deletes nothing, it does so only once a day.
func (f *FlowFolder) SweepWhile(ctx context.Context, leads func() bool, failed func(error)) {
	for hour := 1; timing.Sleep(ctx, sweepEvery); hour++ {
		f.mu.Lock()
		clear(f.ends) // some nodes have left
		f.mu.Unlock()
		if !leads() || (f.remover.deniedSince(time.Time{}) && hour%24 != 0) {
			continue
		}
		if err := f.Sweep(ctx); err != nil && ctx.Err() == nil {
			failed(err)
		}
	}
}
