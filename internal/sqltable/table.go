package sqltable

import (
	"io"
	"slices"
	"time"

	"github.com/parquet-go/parquet-go"
)

const (
	// maxOpenDays is more than a node keeps by default. So the nodes share one file for each day.
	maxOpenDays = 40
	// maxBufferedBytes limits the rows of a table that wait for the end of their row groups, before compression.
	maxBufferedBytes = 64 << 20
	// rowBytes estimates a row without its long texts.
	rowBytes = 256
	// pageBytes is small, since each column of each open file has such a buffer.
	pageBytes = 16 << 10
)

// newWriter writes pages of version 1, which all engines read.
func newWriter[T any](to io.Writer) *parquet.GenericWriter[T] {
	return parquet.NewGenericWriter[T](to, parquet.Compression(&parquet.Zstd), parquet.DataPageVersion(1), parquet.PageBufferSize(pageBytes),
		// Statistics would repeat two payloads of each page, without compression.
		parquet.SkipPageBounds("payload"), parquet.SkipPageStatistics("payload"))
}

// table has the open files of one table.
type table[T any] struct {
	name     string
	create   func(File) (io.WriteCloser, error)
	open     []dayFile[T]   // the oldest first
	created  map[string]int // files, by day
	rows     int
	buffered int // bytes
}

type dayFile[T any] struct {
	day    string
	file   io.WriteCloser
	writer *parquet.GenericWriter[T]
}

func newTable[T any](name string, create func(File) (io.WriteCloser, error)) table[T] {
	return table[T]{name: name, create: create, created: map[string]int{}}
}

// add writes rows into the day of a time.
func (t *table[T]) add(atMicros int64, size int, rows ...T) error {
	w, err := t.writerFor(atMicros)
	if err != nil {
		return err
	}
	if _, err := w.Write(rows); err != nil {
		return err
	}
	t.rows += len(rows)
	t.buffered += size
	if t.buffered < maxBufferedBytes {
		return nil
	}
	t.buffered = 0
	for _, f := range t.open {
		if err := f.writer.Flush(); err != nil {
			return err
		}
	}
	return nil
}

func (t *table[T]) writerFor(atMicros int64) (*parquet.GenericWriter[T], error) {
	day := time.UnixMicro(atMicros).UTC().Format(time.DateOnly)
	for _, f := range t.open {
		if f.day == day {
			return f.writer, nil
		}
	}
	if len(t.open) == maxOpenDays {
		if err := t.closeOldest(); err != nil {
			return nil, err
		}
	}
	file, err := t.create(File{t.name, day, t.created[day]})
	if err != nil {
		return nil, err
	}
	t.created[day]++
	w := newWriter[T](file)
	t.open = append(t.open, dayFile[T]{day, file, w})
	return w, nil
}

func (t *table[T]) createEmpty(atMicros int64) error {
	if t.rows > 0 {
		return nil
	}
	_, err := t.writerFor(atMicros)
	return err
}

func (t *table[T]) closeOldest() error {
	f := t.open[0]
	t.open = slices.Delete(t.open, 0, 1)
	if err := f.writer.Close(); err != nil {
		return err
	}
	return f.file.Close()
}

func (t *table[T]) close() error {
	for len(t.open) > 0 {
		if err := t.closeOldest(); err != nil {
			return err
		}
	}
	return nil
}
