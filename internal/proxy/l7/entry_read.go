package l7

import (
	"bytes"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// Reader reads the lines that Entry.AppendJSON writes. The agent reads one line for each request, and
// encoding/json is too slow for that. Most lines differ from an earlier one only in the time and the
// duration, so the Reader remembers earlier lines.
type Reader struct{ seen map[string]*Entry }

// maxSeenLines is how many lines a Reader remembers.
const maxSeenLines = 4096

// errLine is the error for a line that AppendJSON did not write.
var errLine = errors.New("no entry of the log of requests")

// Read parses a line into e. It ignores unknown fields.
func (r *Reader) Read(line []byte, e *Entry) error {
	line, ok := bytes.CutSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("}"))
	first, last := bytes.IndexByte(line, ','), bytes.LastIndexByte(line, ',')
	if !ok || first == last {
		return errLine
	}
	between := line[first:last]
	like := r.seen[string(between)]
	if like == nil {
		like = new(Entry)
		if err := like.readFields(between); err != nil {
			return err
		}
		if r.seen == nil || len(r.seen) >= maxSeenLines {
			r.seen = map[string]*Entry{}
		}
		r.seen[string(between)] = like
	}
	*e = *like
	if err := e.readFields(line[:first]); err != nil {
		return err
	}
	return e.readFields(line[last:])
}

// readFields parses fields. Each begins with a brace or a comma.
func (e *Entry) readFields(rest []byte) error {
	for len(rest) > 0 {
		name, value, ok := bytes.Cut(rest, []byte(`":`))
		if !ok || len(name) < 2 {
			return errLine
		}
		if value, rest, ok = cutValue(value); !ok {
			return errLine
		}
		if err := e.set(name[2:], value); err != nil {
			return err
		}
	}
	return nil
}

// cutValue splits off the first value: a text with its quotes, or a number.
func cutValue(b []byte) (value, rest []byte, ok bool) {
	if len(b) == 0 || b[0] != '"' {
		if i := bytes.IndexByte(b, ','); i >= 0 {
			return b[:i], b[i:], i > 0
		}
		return b, nil, len(b) > 0
	}
	for i := 1; i < len(b); i++ {
		switch b[i] {
		case '\\':
			i++
		case '"':
			return b[:i+1], b[i+1:], true
		}
	}
	return nil, nil, false
}

func (e *Entry) set(name, value []byte) (err error) {
	switch string(name) {
	case "time":
		e.Time, err = time.Parse(time.RFC3339Nano, string(bytes.Trim(value, `"`))) // time.Parse is ten times as fast with this layout as with others
	case "endpoint":
		e.From, err = readText(value)
	case "to":
		e.To, err = readText(value)
	case "client":
		e.Client, err = readText(value)
	case "server":
		e.Server, err = readText(value)
	case "protocol":
		e.Protocol, err = readText(value)
	case "method":
		e.Method, err = readText(value)
	case "path":
		e.Path, err = readText(value)
	case "name":
		e.Host, err = readText(value)
	case "verdict":
		e.Verdict, err = readText(value)
	case "rule":
		e.Rule, err = readText(value)
	case "problem":
		e.Problem, err = readText(value)
	case "query":
		e.HasQuery = string(value) == "true"
		e.NoQuery = !e.HasQuery
	case "ingress":
		e.Direction = abi.Ingress
	case "peer":
		e.Peer, err = strconv.ParseUint(string(value), 10, 64)
	case "row":
		e.Row, err = strconv.ParseUint(string(value), 10, 64)
	case "status":
		e.Status, err = strconv.Atoi(string(value))
	case "total_ns":
		e.LatencyNS, err = strconv.ParseInt(string(value), 10, 64)
	}
	return err
}

// readText parses a text in quotes.
func readText(quoted []byte) (s string, err error) {
	if len(quoted) > 1 && bytes.IndexByte(quoted, '\\') < 0 {
		return string(quoted[1 : len(quoted)-1]), nil
	}
	err = json.Unmarshal(quoted, &s)
	return s, err
}
