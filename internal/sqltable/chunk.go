package sqltable

import (
	"bytes"
	"fmt"

	"github.com/parquet-go/parquet-go"
)

// maxChunkRows is the most rows that [Hours] emits at once, with room for later versions.
const maxChunkRows = 16 * maxHourBytes / rowBytes

// Encoder turns rows into small Parquet files, for the API. The zero Encoder is ready.
type Encoder struct{ writer *parquet.GenericWriter[Flow] }

// Encode returns a file with the rows.
func (e *Encoder) Encode(rows []Flow) ([]byte, error) {
	var file bytes.Buffer
	if e.writer == nil {
		e.writer = newWriter[Flow](&file)
	} else {
		e.writer.Reset(&file)
	}
	if _, err := e.writer.Write(rows); err != nil {
		return nil, err
	}
	err := e.writer.Close()
	return file.Bytes(), err
}

// Decode reads what the [Encoder] of a node has written. A node cannot send rows in the name of another one.
func Decode(node string, file []byte) ([]Flow, error) {
	rows, err := readChunk(file)
	if err != nil {
		return nil, fmt.Errorf("rows of node %s: %w", node, err)
	}
	for i := range rows {
		rows[i].Node = node
	}
	return rows, nil
}

func readChunk(file []byte) (rows []Flow, err error) {
	defer func() {
		if problem := recover(); problem != nil { // that is how parquet-go reports a wrong schema
			err = fmt.Errorf("%v", problem)
		}
	}()
	f, err := parquet.OpenFile(bytes.NewReader(file), int64(len(file)))
	if err != nil {
		return nil, err
	}
	if f.NumRows() > maxChunkRows {
		return nil, fmt.Errorf("%d rows in one message", f.NumRows())
	}
	return parquet.Read[Flow](f, f.Size())
}

// Whole reports whether a file has been written to its end.
func Whole(file []byte) bool {
	const magic = "PAR1" // at both ends
	return len(file) > 2*len(magic) && bytes.HasSuffix(file, []byte(magic))
}
