package sqltable

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/url"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
)

const (
	eventsTable   = "events"
	flowsTable    = "flows"
	coverageTable = "coverage"
)

// Tables has the names of all tables. The coverage is last, since it may appear only after the rows that it describes.
var Tables = []string{eventsTable, flowsTable, coverageTable}

// The names of files begin with what has written them.
const (
	ExportPrefix  = "varve-export"
	ArchivePrefix = "varve-batch"
)

// File names one of the files of a [Writer].
type File struct {
	Table  string
	Day    string // such as 2026-03-01, in UTC
	Number int    // among those of its table and day
}

// Path returns the place of the file below the folder of all tables.
func (f File) Path(cluster, prefix string) string {
	return fmt.Sprintf("%s/day=%s/%s-%d.parquet", ClusterFolder(f.Table, cluster), f.Day, prefix, f.Number)
}

// ClusterFolder returns the folder with all days of a cluster.
func ClusterFolder(table, cluster string) string {
	return table + "/cluster=" + url.PathEscape(cluster)
}

// Writer sorts rows into files, with limited memory. The same rows always give the same files. It is not safe for
// concurrent use.
type Writer struct {
	events   table[Event]
	flows    table[Flow]
	coverage table[Coverage]

	oldestEvent, newestEvent int64 // microseconds
	records                  int
	parts                    parts
}

// NewWriter returns a Writer that gets its files from create. It closes a file only when that is complete.
func NewWriter(create func(File) (io.WriteCloser, error)) *Writer {
	return &Writer{
		events:   newTable[Event](eventsTable, create),
		flows:    newTable[Flow](flowsTable, create),
		coverage: newTable[Coverage](coverageTable, create),
	}
}

// AddEvent adds a row for a record of the log, and one for each of its changes.
func (w *Writer) AddEvent(r *varvev1.Record) error {
	row, err := eventRow(r)
	if err != nil {
		return err
	}
	w.oldestEvent = min(cmp.Or(w.oldestEvent, row.Time), row.Time)
	w.newestEvent = max(w.newestEvent, row.Time)
	w.records++
	err = w.events.add(row.Time, rowBytes+len(row.Payload), row)
	for _, c := range w.parts.changesOf(r) {
		change, failed := changeRow(&row, c)
		if err := cmp.Or(err, failed); err != nil {
			return err
		}
		err = w.events.add(row.Time, rowBytes+len(change.Payload), change)
	}
	return err
}

// AddFlows adds rows of [Hours].
func (w *Writer) AddFlows(rows []Flow) error {
	for len(rows) > 0 {
		var n, size int
		for ; n < len(rows) && rows[n].Hour == rows[0].Hour; n++ {
			size += rows[n].size()
		}
		if err := w.flows.add(rows[0].Hour, size, rows[:n]...); err != nil {
			return err
		}
		rows = rows[n:]
	}
	return nil
}

// EventRows returns the number of events so far.
func (w *Writer) EventRows() int { return w.records }

// FlowRows returns the number of rows with flows so far.
func (w *Writer) FlowRows() int { return w.flows.rows }

// CreateEmpty gives each table without rows a file on the day of a time. DuckDB refuses a table without files.
func (w *Writer) CreateEmpty(ns int64) error {
	at := micros(ns)
	return errors.Join(w.events.createEmpty(at), w.flows.createEmpty(at), w.coverage.createEmpty(at))
}

// Close completes the files, in the order of [Tables]. It stops at the first error.
func (w *Writer) Close() error {
	if err := w.events.close(); err != nil {
		return err
	}
	if err := w.flows.close(); err != nil {
		return err
	}
	return w.coverage.close()
}
