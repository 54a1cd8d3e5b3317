package intake

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/varve-net/varve/api/hubble/flow"
	"github.com/varve-net/varve/api/hubble/observer"
	"github.com/varve-net/varve/internal/x/phrase"
)

const (
	// maxLine is the longest line of a file.
	maxLine = 1 << 20
	// markedBytes is how much of a file's beginning identifies it, so that it may grow.
	markedBytes = 512
	// namedBad is how many bad flows are named.
	namedBad = 5
)

// badFlows counts the flows that cannot be read, and names the first ones.
type badFlows struct {
	count int
	first []string
}

func (b *badFlows) add(place string, err error) {
	b.count++
	if b.count <= namedBad {
		b.first = append(b.first, fmt.Sprintf("%s: %.200v", place, err))
	}
}

func (b *badFlows) String() string {
	if b.count == 0 {
		return ""
	}
	return fmt.Sprintf("; %d cannot be read: %s", b.count, strings.Join(b.first, "; "))
}

// flowFile is a file with a flow on each line.
type flowFile struct {
	file   *os.File
	lines  *bufio.Reader
	number int // of the last line
	marker string
	known  bool // an earlier start has read it up to here

	next   *flow.Flow // nil at the end
	nextNS int64
	lost   uint64 // events, since the caller has last looked

	flows, covered, early int
	bad                   badFlows
}

func openFlowFile(path, marks string) (*flowFile, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	f := &flowFile{file: file, lines: bufio.NewReaderSize(transform.NewReader(file, unicode.BOMOverride(transform.Nop)), maxLine)}
	start, _ := f.lines.Peek(markedBytes) // a shorter file is all of it, and advance reports errors
	f.marker = filepath.Join(marks, fmt.Sprintf("%x", sha256.Sum256(start)))
	_, err = os.Stat(f.marker)
	f.known = err == nil
	return f, nil
}

// mark notes that the record has the file.
func (f *flowFile) mark() error {
	return errors.Join(os.MkdirAll(filepath.Dir(f.marker), 0o750), os.WriteFile(f.marker, nil, 0o600))
}

func (f *flowFile) String() string {
	text := f.file.Name() + ": " + phrase.Count(f.flows, "flow")
	if f.early > 0 {
		text += fmt.Sprintf(", %d of them older than the log, so that its first state judges them", f.early)
	}
	if f.covered > 0 {
		text += fmt.Sprintf("; %d are left out, since the record has later flows", f.covered)
	}
	return text + f.bad.String()
}

func (f *flowFile) noteBad(err error) {
	f.bad.add(fmt.Sprint("line ", f.number), err)
	f.lost++
}

// advance reads up to the next flow.
func (f *flowFile) advance() error {
	for f.next = nil; f.next == nil; {
		line, more, err := f.lines.ReadLine()
		if errors.Is(err, io.EOF) {
			return nil
		}
		f.number++
		var bad error
		for more && err == nil {
			bad = errors.New("longer than 1 MiB")
			_, more, err = f.lines.ReadLine()
		}
		if err != nil && !errors.Is(err, io.EOF) {
			return err
		}
		line = bytes.TrimSpace(line)
		if bad == nil && len(line) > 0 {
			bad = f.parse(line)
		}
		if bad != nil {
			f.noteBad(bad)
		}
	}
	return nil
}

// parse takes a response of Hubble's API, or a flow by itself, as older clients print it.
func (f *flowFile) parse(line []byte) error {
	lenient := protojson.UnmarshalOptions{DiscardUnknown: true}
	var m observer.GetFlowsResponse
	if err := lenient.Unmarshal(line, &m); err != nil {
		return errors.New("no flow in JSON; write the file with `hubble observe -o jsonpb`")
	}
	next := m.GetFlow()
	switch {
	case m.GetLostEvents() != nil:
		f.lost += max(1, m.GetLostEvents().GetNumEventsLost())
		return nil
	case m.GetNodeStatus() != nil:
		return nil
	case next == nil:
		next = new(flow.Flow)
		if lenient.Unmarshal(line, next) != nil || next.GetVerdict() == flow.Verdict_VERDICT_UNKNOWN {
			return errors.New("JSON, but no flow")
		}
	}
	at := next.GetTime().AsTime()
	if at.Unix() <= 0 || at.After(time.Now()) {
		return errors.New("time: missing, or in the future")
	}
	f.next, f.nextNS = next, at.UnixNano()
	return nil
}
