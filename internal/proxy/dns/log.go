package dns

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/x/timing"
)

// Entry is a question with its answer in the log of questions. Each line of the file is an Entry as JSON.
type Entry struct {
	Time     time.Time `json:"time"`
	Endpoint string    `json:"endpoint"` // namespace/name
	Client   string    `json:"client"`
	Server   string    `json:"server"`
	Protocol string    `json:"protocol"` // udp, tcp
	Name     string    `json:"name,omitempty"`
	Type     uint16    `json:"type,omitempty"`
	Verdict  string    `json:"verdict"` // allowed, denied, malformed
	// Row is the policy row that allowed the question, and Rule the name or pattern in it.
	Row  uint64 `json:"row,omitempty"`
	Rule string `json:"rule,omitempty"`
	// RCode is the code in the answer that the endpoint got.
	RCode      int      `json:"rcode"`
	Problem    string   `json:"problem,omitempty"`
	Chain      []string `json:"chain,omitempty"`
	Addresses  []string `json:"addresses,omitempty"`
	TTLSeconds []uint32 `json:"ttl_seconds,omitempty"`
	UpstreamNS int64    `json:"upstream_ns,omitempty"`
	// The following fields are for HTTP requests, in the log of requests. There, Name is the host in the
	// request.
	To      string `json:"to,omitempty"` // the server's endpoint, if it is of this node
	Method  string `json:"method,omitempty"`
	Path    string `json:"path,omitempty"`
	Status  int    `json:"status,omitempty"`
	TotalNS int64  `json:"total_ns"`
}

// Log stores the last questions in two files of limited size. When the newer file is full, it replaces the
// older one. The log is for users, and after a crash the last fraction of a second may be missing. Each
// endpoint has a share of it.
type Log struct {
	dir  string
	max  int64 // of both files
	lost prometheus.Counter
	// exceeded is called for endpoints that lose entries because they have written more than their share.
	exceeded func(endpoint string, entries uint64)

	// mu guards the lines that wait to be written. Questions hold it only for a moment, and never wait for
	// the disk.
	mu       sync.Mutex
	lines    []byte
	count    int
	late     map[uint32]int // bytes of each endpoint, by id, in the second half of the waiting lines
	spare    []byte
	change   chan struct{} // closed and replaced when lines were written
	flushNow chan struct{} // gets a value when writeSize bytes are waiting
	added    chan struct{} // wakes Run for the first waiting line

	file   *os.File
	size   int64
	shared atomic.Bool // another process writes to the file, and replaces it

	// The bytes of each endpoint in the two files; nil: unknown. They save most rotations from reading the files.
	inOlder, inNewer usage

	replacing sync.RWMutex // held while the files are renamed
}

// maxWaiting is how many bytes may wait to be written. Once half of it is used, an endpoint may add only as many
// bytes as are still free.
const maxWaiting = 8 << 20

// Lines are written at this interval, or when this many bytes are waiting. Larger batches would delay
// questions and requests on a machine with one processor. Smaller ones cost more: after each write that blocks
// its thread, the monitor thread of Go's runtime wakes up some fifty times.
const (
	writeEvery = 100 * time.Millisecond
	writeSize  = 512 << 10
)

const (
	logFile = "dns.jsonl"
	oldFile = "dns.1.jsonl"
	// nextFile exists only while it is written. Then it becomes the older file.
	nextFile = "dns.next.jsonl"
)

// OpenLog opens the log of a directory; max bounds its files, in bytes.
func OpenLog(dir string, max int64) (*Log, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("log of questions: %w", err)
	}
	if err := finishRotation(dir); err != nil {
		return nil, fmt.Errorf("log of questions: %w", err)
	}
	l := &Log{dir: dir, max: max, change: make(chan struct{}), flushNow: make(chan struct{}, 1), added: make(chan struct{}, 1), late: map[uint32]int{}}
	return l, l.open()
}

func (l *Log) open() error {
	f, err := os.OpenFile(filepath.Join(l.dir, logFile), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("log of questions: %w", err)
	}
	info, err := f.Stat()
	if err != nil {
		return errors.Join(fmt.Errorf("log of questions: %w", err), f.Close())
	}
	l.file, l.size, l.inNewer = f, info.Size(), nil
	if l.size == 0 {
		l.inNewer = usage{}
	}
	l.endCutLine()
	return nil
}

// endCutLine ends a line that a crash has cut short. Else readers would skip the next entry with it.
func (l *Log) endCutLine() {
	var last [1]byte
	if _, err := l.file.ReadAt(last[:], l.size-1); err != nil || last[0] == '\n' {
		return
	}
	written, _ := l.file.WriteString("\n") // the proxy must also start with a full disk
	l.size += int64(written)
}

// add adds a finished question.
func (l *Log) add(e *relay.Exchange) {
	l.Add(e.Ruling.Endpoint, func(b []byte) []byte { return appendEntry(b, e) })
}

// Add adds an entry of an endpoint, given by its id. line must append the entry as a line of JSON.
func (l *Log) Add(endpoint uint32, line func([]byte) []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	had := len(l.lines)
	if had >= maxWaiting/2 && l.late[endpoint] >= maxWaiting-had {
		if l.lost != nil {
			l.lost.Inc()
		}
		return
	}
	l.lines = line(l.lines)
	l.count++
	if had == 0 {
		timing.Wake(l.added)
	}
	if had < writeSize && len(l.lines) >= writeSize {
		timing.Wake(l.flushNow)
	}
	if had >= maxWaiting/2 {
		l.late[endpoint] += len(l.lines) - had
	}
}

// appendEntry appends the line for e: the JSON of an Entry, without making an Entry first.
func appendEntry(b []byte, e *relay.Exchange) []byte {
	b = append(b, `{"time":"`...)
	b = e.Time.UTC().AppendFormat(b, time.RFC3339Nano)
	b = append(b, `","endpoint":"`...)
	b = append(b, e.Ruling.Namespace...)
	b = append(b, '/')
	b = append(b, e.Ruling.Name...)
	b = append(b, `","client":"`...)
	b = e.Client.AppendTo(b)
	b = append(b, `","server":"`...)
	b = e.Server.AppendTo(b)
	b = append(b, `","protocol":"`...)
	if e.Protocol == relay.TCP {
		b = append(b, `tcp"`...)
	} else {
		b = append(b, `udp"`...)
	}
	if len(e.Name) > 0 {
		b = append(b, `,"name":`...)
		b = appendName(b, e.Name)
		b = append(b, `,"type":`...)
		b = strconv.AppendUint(b, uint64(e.Type), 10)
	}
	b = append(b, `,"verdict":"`...)
	b = append(b, verdictName(e.Verdict)...)
	b = append(b, '"')
	if e.Row != 0 {
		b = append(b, `,"row":`...)
		b = strconv.AppendUint(b, e.Row, 10)
	}
	if e.Selector != "" {
		b = append(b, `,"rule":"`...)
		b = append(b, e.Selector...)
		b = append(b, '"')
	}
	b = append(b, `,"rcode":`...)
	b = strconv.AppendInt(b, int64(e.RCode), 10)
	if e.Problem != relay.NoProblem {
		b = append(b, `,"problem":`...)
		b = strconv.AppendQuote(b, string(e.Problem))
	}
	if len(e.Chain) > 0 {
		b = append(b, `,"chain":[`...)
		for i, n := range e.Chain {
			b = separate(b, i)
			b = appendName(b, n)
		}
		b = append(b, ']')
	}
	if len(e.Addresses) > 0 {
		b = append(b, `,"addresses":[`...)
		for i := range e.Addresses {
			b = append(separate(b, i), '"')
			b = append(e.Addresses[i].Addr.AppendTo(b), '"')
		}
		b = append(b, `],"ttl_seconds":[`...)
		for i := range e.Addresses {
			b = strconv.AppendUint(separate(b, i), uint64(e.Addresses[i].TTLSeconds), 10)
		}
		b = append(b, ']')
	}
	if e.Upstream > 0 {
		b = append(b, `,"upstream_ns":`...)
		b = strconv.AppendInt(b, int64(e.Upstream), 10)
	}
	b = append(b, `,"total_ns":`...)
	b = strconv.AppendInt(b, int64(e.Total), 10)
	return append(b, "}\n"...)
}

func separate(b []byte, i int) []byte {
	if i > 0 {
		return append(b, ',')
	}
	return b
}

// appendName appends a name as a JSON string. It is printable ASCII, so only '\' and '"' need an escape.
func appendName(b, name []byte) []byte {
	b = append(b, '"')
	for _, c := range name {
		if c == '\\' || c == '"' {
			b = append(b, '\\')
		}
		b = append(b, c)
	}
	return append(b, '"')
}

func verdictName(v relay.Verdict) string {
	switch v {
	case relay.Allowed:
		return "allowed"
	case relay.Rejected:
		return "denied"
	}
	return "malformed"
}

// Run writes the added entries, until ctx ends.
func (l *Log) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-l.added:
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(timing.UntilTick(writeEvery)):
		case <-l.flushNow:
		}
		l.write()
	}
}

// write writes the waiting lines. If the disk refuses some, they are lost and counted.
func (l *Log) write() {
	l.mu.Lock()
	lines, count := l.lines, l.count
	l.lines, l.spare, l.count = l.spare[:0], nil, 0
	clear(l.late)
	l.mu.Unlock()
	for rest := lines; len(rest) > 0; {
		part := rest
		if most := int(l.max / 2); len(rest) > most { // it would not fit into one file
			part = rest[:max(bytes.LastIndexByte(rest[:most], '\n'), bytes.IndexByte(rest, '\n'))+1]
		}
		if !l.shared.Load() && l.size > 0 && l.size+int64(len(part)) > l.max/2 {
			l.rotate()
		}
		n, err := l.file.Write(part)
		l.size += int64(n)
		if l.inNewer.add(part); err != nil {
			if l.inNewer = nil; l.lost != nil {
				l.lost.Add(float64(count - bytes.Count(lines[:len(lines)-len(rest)], []byte{'\n'})))
			}
			break
		}
		rest = rest[len(part):]
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.spare = lines[:0]
	if len(lines) > 0 {
		close(l.change)
		l.change = make(chan struct{})
	}
}

// Share allows another process to replace the files. This process can still add entries.
func (l *Log) Share() { l.shared.Store(true) }

// rotate makes the newer file the older one, without entries of endpoints above their share. If that fails,
// the file grows until it works.
func (l *Log) rotate() {
	shared, err := l.rebalance()
	inNewer := l.inNewer
	l.inOlder, l.inNewer = nil, nil
	l.replacing.Lock()
	defer l.replacing.Unlock()
	// The file is missing if the last call could not open a new one.
	if err := os.Rename(filepath.Join(l.dir, logFile), filepath.Join(l.dir, oldFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if shared && err == nil { // otherwise the file replaces the older one unchanged
		_ = os.Rename(filepath.Join(l.dir, nextFile), filepath.Join(l.dir, oldFile))
	} else {
		l.inOlder = inNewer
	}
	old := l.file
	if l.open() != nil {
		l.file = old
		return
	}
	old.Close()
}

// Close writes the waiting lines and closes the file.
func (l *Log) Close() error {
	if l.file == nil {
		return nil
	}
	l.write()
	return l.file.Close()
}
