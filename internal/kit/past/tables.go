package past

import (
	"context"
	"fmt"
	"sync"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/projections"
)

// tablesKey returns the key for the tables of a node at a revision. Keys sort by revision.
func tablesKey(revision log.Revision, node string) string {
	return fmt.Sprintf("%020d/%s", revision, node)
}

// Limits of the cache: the tables that were requested last, and the nodes whose tables can
// be updated from one revision to a later one.
const (
	keptTables = 16
	keptNodes  = 4
)

type tablesCache struct {
	done *lru.Cache[string, *projections.Tables]

	mu    sync.Mutex // held while tables are computed
	nodes *lru.Cache[string, *projections.Projection]
}

func newTablesCache() tablesCache {
	return tablesCache{
		done:  newLRU[string, *projections.Tables](keptTables),
		nodes: newLRU[string, *projections.Projection](keptNodes),
	}
}

// Tables returns what a node's maps should have held at a revision, exactly as its agent
// computed it. The errors are those of View, projections.ErrTooLarge, and projections.ErrUnknownNode for a node that
// was not in the cluster then.
func (p *Past) Tables(ctx context.Context, revision log.Revision, node string) (*projections.Tables, error) {
	view, err := p.View(ctx, revision)
	if err != nil {
		return nil, err
	}
	if t, ok := p.tables.done.Get(tablesKey(revision, node)); ok {
		return t, nil
	}
	c := &p.tables
	c.mu.Lock()
	defer c.mu.Unlock()
	of, ok := c.nodes.Get(node)
	if !ok {
		of = projections.New(node)
		of.MaxRows = p.MaxRows
		c.nodes.Add(node, of)
	}
	t, _, err := of.Update(view)
	if err != nil {
		return nil, fmt.Errorf("tables at revision %d: %w", revision, err)
	}
	c.done.Add(tablesKey(revision, node), t)
	return t, nil
}
