package sqltable

import (
	"fmt"

	"github.com/varve-net/varve/internal/flows"
)

// Values of the column status.
const (
	Complete   = "complete"
	Partial    = "partial"
	Stopped    = "stopped"
	Missing    = "missing"
	Unanswered = "unanswered"
)

// Coverage is a row of the table coverage. It says what another table has of a period.
type Coverage struct {
	Table  string `parquet:"table_name,dict"`
	Node   string `parquet:"node,optional,dict"`
	From   int64  `parquet:"from_time,timestamp(microsecond)"`
	To     int64  `parquet:"to_time,timestamp(microsecond)"`
	Status string `parquet:"status,dict"`
	Detail string `parquet:"detail,optional,plain"`
}

// Period is a time in one node's flow record, in nanoseconds since the Unix epoch.
type Period struct {
	Node         string
	FromNS, ToNS int64
}

// CoverFlows says that the table flows has a period, except for gaps, which are sorted by time.
func (w *Writer) CoverFlows(p Period, gaps []flows.Gap) error {
	var rows []Coverage
	nextNS := p.FromNS
	for _, g := range gaps {
		if nextNS < g.FromNS {
			rows = append(rows, Period{p.Node, nextNS, g.FromNS}.row(Complete, ""))
		}
		rows = append(rows, Period{p.Node, g.FromNS, g.ToNS}.row(gapStatus(g)))
		nextNS = max(nextNS, g.ToNS)
	}
	if nextNS < p.ToNS {
		rows = append(rows, Period{p.Node, nextNS, p.ToNS}.row(Complete, ""))
	}
	return w.cover(rows...)
}

// CoverUnanswered says that a node has not given its flows of a period, and why.
func (w *Writer) CoverUnanswered(p Period, why string) error { return w.cover(p.row(Unanswered, why)) }

func (p Period) row(status, detail string) Coverage {
	return Coverage{
		Table:  flowsTable,
		Node:   p.Node,
		From:   micros(p.FromNS),
		To:     micros(p.ToNS),
		Status: status,
		Detail: validUTF8(detail),
	}
}

func gapStatus(g flows.Gap) (status, detail string) {
	switch {
	case g.Damaged != "":
		return Missing, g.Damaged
	case g.Lost+g.Overflowed > 0:
		return Partial, fmt.Sprintf("flows left out: %d", g.Lost+g.Overflowed)
	case g.Stopped:
		return Stopped, ""
	}
	return Missing, ""
}

// CoverEvents says that the added events are those of the revisions from first to last. If there are none, the row
// gets the time emptyNS.
func (w *Writer) CoverEvents(first, last uint64, filtered bool, emptyNS int64) error {
	row := Coverage{
		Table:  eventsTable,
		From:   w.oldestEvent,
		To:     w.newestEvent,
		Status: Complete,
		Detail: fmt.Sprintf("%d of the revisions %d to %d", w.EventRows(), first, last),
	}
	if w.EventRows() == 0 {
		row.From = micros(emptyNS)
		row.To = row.From
	}
	if filtered || uint64(w.EventRows()) != last-first+1 {
		row.Status = Partial
	}
	return w.cover(row)
}

// cover puts each row into the day on which it ends. So `day >= X` finds all rows that reach into the time since X.
func (w *Writer) cover(rows ...Coverage) error {
	for _, row := range rows {
		if err := w.coverage.add(row.To, rowBytes, row); err != nil {
			return err
		}
	}
	return nil
}
