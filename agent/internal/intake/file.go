package intake

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/varve-net/varve/flows"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/integrations/hubble/flow"
	"github.com/varve-net/varve/integrations/hubble/observer"
	"github.com/varve-net/varve/internal/feature/epoch"
	"github.com/varve-net/varve/internal/phrase"
	"github.com/varve-net/varve/past"
)

const (
	// maxLine is the longest line of a file.
	maxLine = 1 << 20
	// blockTime is the period of one block of the record.
	blockTime = 5 * time.Second
	// namedBad is how many bad flows are named.
	namedBad = 5
)

// badFlows counts the flows that cannot be read, and names the first ones.
type badFlows struct {
	count int
	first []string
}

func (b *badFlows) add(place string, err error) {
	if b.count++; b.count <= namedBad {
		b.first = append(b.first, fmt.Sprintf("%s: %.200v", place, err))
	}
}

func (b *badFlows) String() string {
	if b.count == 0 {
		return ""
	}
	return fmt.Sprintf("; %d cannot be read: %s", b.count, strings.Join(b.first, "; "))
}

// Files reads the output of `hubble observe -o jsonpb` into a flow record that does not run yet.
type Files struct {
	Log     Log
	Cluster string
	Past    *past.Past
	Store   *flows.Store

	in       *intake
	first    fsm.View // the first one with the whole cluster; it judges older flows
	view     fsm.View // the last one that a flow needed
	untilNS  int64    // when the next one begins
	recorded int64    // the end of the record before the first file
	fromNS   int64    // of the current block; 0: it has no flow
	clockNS  int64    // the newest time of a flow
}

// Read reads some files, the oldest first. It returns a sentence for each.
func (x *Files) Read(ctx context.Context, paths []string) (reports []string, err error) {
	names := newNames(x.Log, x.Cluster)
	x.in = newIntake(x.Store.Observe, x.viewsAt, names)
	x.first = x.Log.View()
	if listed, err := x.Past.View(ctx, max(x.first.StreamRevision("note/"+epoch.NoteListed), x.Past.Oldest())); err == nil {
		x.first = listed
	}
	for _, path := range paths {
		x.recorded = max(x.Store.Stats().ToNS, x.clockNS)
		report, err := x.readFile(ctx, path)
		if err == nil {
			x.in.finish(ctx)
			err = errors.Join(x.endBlock(), names.write(ctx))
		}
		if err != nil {
			return reports, fmt.Errorf("hubble-file: %s: %w", path, err)
		}
		x.fromNS = 0
		reports = append(reports, path+": "+report)
	}
	return reports, nil
}

// fileCounts counts the lines of one file.
type fileCounts struct {
	flows, covered, early int
	bad                   badFlows
}

func (c *fileCounts) String() string {
	text := phrase.Count(c.flows, "flow")
	if c.early > 0 {
		text += fmt.Sprintf(", %d of them older than the log, so that its first state judges them", c.early)
	}
	if c.covered > 0 {
		text += fmt.Sprintf("; %d are left out, since the record has later flows", c.covered)
	}
	return text + c.bad.String()
}

func (x *Files) readFile(ctx context.Context, path string) (string, error) {
	file, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer file.Close()
	lines := bufio.NewReaderSize(transform.NewReader(file, unicode.BOMOverride(transform.Nop)), maxLine)
	var counts fileCounts
	for number := 1; ctx.Err() == nil; number++ {
		line, bad := nextLine(lines)
		if errors.Is(bad, io.EOF) {
			return counts.String(), nil
		}
		if bad != nil && !errors.Is(bad, errLongLine) {
			return "", bad
		}
		if bad == nil && len(line) > 0 {
			bad = x.addLine(line, &counts)
		}
		if bad != nil {
			counts.bad.add(fmt.Sprint("line ", number), bad)
			x.Store.Overflow(1)
		}
		if x.clockNS-x.fromNS >= int64(blockTime) && x.fromNS != 0 {
			x.in.record(ctx, x.clockNS)
			if err := x.endBlock(); err != nil {
				return "", err
			}
		}
	}
	return "", ctx.Err()
}

var errLongLine = errors.New("longer than 1 MiB")

// nextLine returns a line without the space around it.
func nextLine(from *bufio.Reader) ([]byte, error) {
	line, more, err := from.ReadLine()
	if !more {
		return bytes.TrimSpace(line), err
	}
	for more && err == nil {
		_, more, err = from.ReadLine()
	}
	return nil, errLongLine
}

// addLine takes a response of Hubble's API, or a flow by itself, as older clients print it.
func (x *Files) addLine(line []byte, counts *fileCounts) error {
	lenient := protojson.UnmarshalOptions{DiscardUnknown: true}
	var m observer.GetFlowsResponse
	if err := lenient.Unmarshal(line, &m); err != nil {
		return errors.New("no flow in JSON; write the file with `hubble observe -o jsonpb`")
	}
	f := m.GetFlow()
	switch {
	case m.GetLostEvents() != nil:
		x.Store.Overflow(max(1, m.GetLostEvents().GetNumEventsLost()))
		return nil
	case m.GetNodeStatus() != nil:
		return nil
	case f == nil:
		if f = new(flow.Flow); lenient.Unmarshal(line, f) != nil || f.GetVerdict() == flow.Verdict_VERDICT_UNKNOWN {
			return errors.New("JSON, but no flow")
		}
	}
	at := f.GetTime().AsTime()
	if at.After(time.Now()) {
		return fmt.Errorf("time: %s is in the future", at.Format(time.RFC3339))
	}
	if f.GetTime() != nil && at.UnixNano() <= x.recorded && x.recorded != 0 {
		counts.covered++
		return nil
	}
	if err := x.in.add(f, max(x.clockNS, at.UnixNano())); err != nil {
		return err
	}
	if counts.flows++; at.UnixNano() < x.first.TimeNS() {
		counts.early++
	}
	if x.clockNS = max(x.clockNS, at.UnixNano()); x.fromNS == 0 {
		x.fromNS = x.clockNS
	}
	return nil
}

func (x *Files) endBlock() error {
	if x.fromNS == 0 {
		return nil
	}
	x.clockNS = max(x.clockNS, x.fromNS+1) // an empty period has no lost events
	err := x.Store.Backfill(x.fromNS, x.clockNS)
	x.fromNS = x.clockNS
	return err
}

// viewsAt is for an intake.
func (x *Files) viewsAt(ctx context.Context, ns int64) []fsm.View {
	if ns < x.view.TimeNS() || ns >= x.untilNS {
		x.view, x.untilNS = x.first, x.first.TimeNS()
		if ns > x.first.TimeNS() {
			x.findView(ctx, ns)
		}
	}
	return []fsm.View{x.view, x.Log.View()}
}

// findView keeps x.view if the log has lost the state at a time.
func (x *Files) findView(ctx context.Context, ns int64) {
	moment, err := x.Past.Resolve(ctx, time.Unix(0, ns).UTC().Format(time.RFC3339Nano))
	if err != nil {
		return
	}
	view, err := x.Past.View(ctx, moment.Revision)
	if err != nil {
		return
	}
	x.view, x.untilNS = view, math.MaxInt64
	if next, err := x.Past.Record(ctx, moment.Revision+1); err == nil {
		x.untilNS = next.TimeNS
	}
}
