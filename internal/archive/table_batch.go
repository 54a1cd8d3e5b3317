package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/varve-net/varve/internal/sqltable"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/log"
)

const (
	// tableRoot is the folder with the Parquet tables.
	tableRoot = "varve-tables-1"
	// batchRoot has NUMBER.plan for each batch, and NUMBER.done when all its files are written.
	batchRoot  = "varve-batches-1"
	planSuffix = ".plan"
	doneSuffix = ".done"
)

// batch is a plan that assigns records and summaries to files of the tables. It is stored before any of these files,
// and never changes. So every writer puts a row into the same file (docs/adr/0132-a-plan-comes-before-its-tables.md).
type batch struct {
	Number    uint64 `json:"number"`
	PlannedNS int64  `json:"plannedNS"`
	// CutNS is the time before which the batch's summaries begin.
	CutNS int64 `json:"cutNS"`
	// Branch has the log of the batch's events.
	Branch string      `json:"branch"`
	Parts  []batchPart `json:"parts"`
	// Revisions and FlowsNS say, by branch and by node, how far the tables are after this batch.
	Revisions map[string]log.Revision `json:"revisions"`
	FlowsNS   map[string]int64        `json:"flowsNS"`

	done bool
}

// batchPart is as much as a writer holds in memory. It becomes one file for each table and day.
type batchPart struct {
	First log.Revision `json:"first,omitempty"`
	Last  log.Revision `json:"last,omitempty"`
	Flows []nodeSpan   `json:"flows,omitempty"`
	// Late has the times for which members have sent nothing yet.
	Late []nodeSpan `json:"late,omitempty"`
}

// nodeSpan is the stored form of a [sqltable.Period].
type nodeSpan struct {
	Node   string `json:"node"`
	FromNS int64  `json:"fromNS"`
	ToNS   int64  `json:"toNS"`
}

// filePrefix begins the names of a part's files.
func (b *batch) filePrefix(part int) string {
	return fmt.Sprintf("%s-%d-%d", sqltable.ArchivePrefix, b.Number, part)
}

// newestBatch returns the newest batch, which is at least the known one. Batch 0 stands for none, and is done.
func (a *Archive) newestBatch(ctx context.Context, known *batch) (*batch, error) {
	plans := a.beside(batchRoot)
	entries, err := plans.store.list(ctx, durable.Name(known.Number, ""))
	if err != nil {
		return nil, plans.explain("list", "", err)
	}
	var newest uint64
	for name := range entries {
		if number, ok := durable.Number(strings.Replace(name, doneSuffix, planSuffix, 1), planSuffix); ok {
			newest = max(newest, number)
		}
	}
	switch {
	case newest == 0 && known.Number > 0: // somebody has deleted plans
		return a.newestBatch(ctx, new(batch))
	case newest == 0:
		return &batch{done: true}, nil
	case newest == known.Number && known.done:
		return known, nil
	}
	key := durable.Name(newest, planSuffix)
	data, err := plans.get(ctx, key, entries[key].size)
	if err != nil {
		return nil, err
	}
	b := new(batch)
	if json.Unmarshal(data, b) != nil || b.Number != newest {
		return nil, fmt.Errorf("%s is damaged; %s", plans.url(key), beginTablesAgain)
	}
	_, b.done = entries[durable.Name(newest, doneSuffix)]
	return b, nil
}

const beginTablesAgain = "restore it, or move " + tableRoot + " and " + batchRoot + " away, so that the leader writes the tables again"

// propose stores a plan, unless another writer was faster.
func (a *Archive) propose(ctx context.Context, b *batch) error {
	if b.Number == 1 {
		tables := a.beside(tableRoot)
		entries, err := tables.store.list(ctx, "")
		if err != nil {
			return tables.explain("list", "", err)
		}
		for key := range entries {
			if strings.HasSuffix(key, ".parquet") {
				return fmt.Errorf("%s has files, but %s is gone, which says what is in them; %s", tables.url(""), batchRoot, beginTablesAgain)
			}
		}
	}
	data, err := json.Marshal(b)
	if err != nil {
		return err
	}
	_, err = a.beside(batchRoot).createFirst(ctx, durable.Name(b.Number, planSuffix), data)
	return err
}
