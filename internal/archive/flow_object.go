package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/internal/flows"
	"github.com/varve-net/varve/log"
)

// flowRoot is the folder with the flows. It lies beside root, so readers of the log never list it.
const flowRoot = "varve-flows-1"

// FlowStore has the archived flows of a cluster's nodes. It is a [FlowFolder], or a voter that has one.
type FlowStore interface {
	// List returns the sizes of a node's objects by name.
	List(ctx context.Context, node string) (map[string]int64, error)
	// Get returns an object. The error wraps fs.ErrNotExist if only the object is missing.
	Get(ctx context.Context, node, name string) ([]byte, error)
	// Add adds an encoded [flows.Summary], unless it is empty or begins before the end of the node's archived flows. It
	// returns the period that the archive then has.
	Add(ctx context.Context, node string, summary []byte) (FlowSpan, error)
}

// FlowSpan is a period, in nanoseconds since the Unix epoch. The zero FlowSpan is empty.
type FlowSpan struct{ FromNS, ToNS int64 }

const flowObjectFormat = "%020d-%020d-%d-%d-%08x.flows"

// flowObject is what the name of an object with flows says.
type flowObject struct {
	FlowSpan
	flows int
	size  int64
	crc   uint32
}

func (o flowObject) name() string {
	return fmt.Sprintf(flowObjectFormat, o.FromNS, o.ToNS, o.flows, o.size, o.crc)
}

// in returns the number of the hour or day in which the object begins.
func (o flowObject) in(unit time.Duration) int64 { return o.FromNS / int64(unit) }

const day = 24 * time.Hour

func parseFlowObject(name string) (o flowObject, ok bool) {
	_, err := fmt.Sscanf(name, flowObjectFormat, &o.FromNS, &o.ToNS, &o.flows, &o.size, &o.crc)
	hasPeriod := 0 < o.FromNS && o.FromNS < o.ToNS
	return o, err == nil && o.name() == name && hasPeriod
}

// listFlows returns the objects of a node that are read, in the order of time, and the others. No flow is in two objects
// that are read. Of two that overlap, everybody chooses the same one.
func listFlows(ctx context.Context, store FlowStore, node string) (used, unused []flowObject, err error) {
	sizes, err := store.List(ctx, node)
	used, unused = sortFlows(sizes)
	return used, unused, err
}

func sortFlows(sizes map[string]int64) (used, unused []flowObject) {
	var complete []flowObject
	for name, size := range sizes {
		if o, ok := parseFlowObject(name); ok && o.size == size {
			complete = append(complete, o)
		} else if ok {
			unused = append(unused, o)
		}
	}
	slices.SortFunc(complete, func(x, y flowObject) int {
		return cmp.Or(cmp.Compare(x.FromNS, y.FromNS), cmp.Compare(y.ToNS, x.ToNS), cmp.Compare(x.name(), y.name()))
	})
	for _, o := range complete {
		if o.FromNS >= spanOf(used).ToNS {
			used = append(used, o)
		} else {
			unused = append(unused, o)
		}
	}
	return used, unused
}

func spanOf(objects []flowObject) FlowSpan {
	if len(objects) == 0 {
		return FlowSpan{}
	}
	return FlowSpan{objects[0].FromNS, objects[len(objects)-1].ToNS}
}

// damagedFlowsError describes an object whose flows are lost.
type damagedFlowsError struct {
	node    string
	object  flowObject
	problem error
}

func (e *damagedFlowsError) Error() string {
	return fmt.Sprintf("the summary %s/%s is damaged: %v", e.node, e.object.name(), e.problem)
}

func (e *damagedFlowsError) Unwrap() error { return log.ErrCorrupt }

// decode returns the summary in the bytes of an object. The error wraps log.ErrCorrupt if they are damaged.
func (o flowObject) decode(node string, data []byte) (*flows.Summary, error) {
	z, err := decoder()
	if err != nil {
		return nil, err
	}
	if log.Checksum(data) != o.crc {
		return nil, &damagedFlowsError{node, o, errors.New("its checksum is wrong")}
	}
	var summary *flows.Summary
	raw, err := z.DecodeAll(data, nil)
	if err == nil {
		summary, err = flows.ParseSummary(raw)
	}
	if err != nil && !errors.Is(err, log.ErrUpgradeNeeded) {
		err = &damagedFlowsError{node, o, err}
	}
	return summary, err
}
