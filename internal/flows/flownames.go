package flows

import (
	"context"
	"errors"
	"log/slog"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
)

// The code in flownames*.go gives the ends of recorded flows the names that the web UI shows.

// Namer finds the names that addresses had at a time.
type Namer struct {
	Node    string
	Log     states.Source
	Past    *past.Past
	Lookups *LookupIndex // of this node
	States  *states.Reader
	Records *ClusterRecords
	Logger  *slog.Logger
}

// Names returns the names for the flows of a node from a time on.
func (n *Namer) Names(ctx context.Context, node string, fromNS int64, views ...fsm.View) (*Names, error) {
	names := NewNames(node, views...)
	index := n.Lookups
	if node != n.Node { // a record in the archive is seldom read, so its index is not kept
		index = &LookupIndex{Past: n.Past, Node: node}
	} else if n.Records.Flows != nil {
		_, beginsNS := n.Records.Begins()
		fromNS = max(fromNS, beginsNS)
	}
	names.LookedUp = index.Name
	err := index.Update(ctx, n.Log.View(), fromNS)
	if errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrCompacted) {
		n.Logger.Warn("a part of the log cannot be read; some recorded flows lack the DNS names of their destinations", "error", err)
		return names, nil
	}
	return names, err
}
