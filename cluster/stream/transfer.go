package stream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	"github.com/varve-net/varve/fsm/encoded"
	"github.com/varve-net/varve/log"
)

const (
	// mostGone is how many voters may lack a state before its transfer begins again. No cluster has more voters.
	mostGone = 7
	// reportEvery is the time between two log messages about a slow transfer.
	reportEvery = 3 * time.Second
)

// Snapshot implements raftlog.Source.
func (s *Source) Snapshot(ctx context.Context) (io.ReadCloser, error) { return s.state(ctx, false) }

// Oldest implements raftlog.Source.
func (s *Source) Oldest(ctx context.Context) (io.ReadCloser, error) { return s.state(ctx, true) }

// state fetches all pieces before the caller decodes the first, so that a slow node occupies the voter only briefly.
// After a broken connection it continues with the next piece.
func (s *Source) state(ctx context.Context, oldest bool) (io.ReadCloser, error) {
	t := &transfer{source: s, oldest: oldest}
	gone, advanced, reported := 0, time.Now(), time.Now()
	for t.size == 0 || len(t.Compressed) < t.size {
		err := t.next(ctx)
		if err == nil {
			gone, advanced = 0, time.Now()
		} else {
			if errors.Is(err, errGone) {
				gone++
				s.disconnect() // the voter that began the transfer may still have the state
			}
			hopeless := t.size == 0 || gone == mostGone || time.Since(advanced) > stateKept
			if hopeless || errors.Is(err, errOtherBytes) || !pause(ctx, maxBusyPause) {
				return nil, fmt.Errorf("get a state: %w", err)
			}
		}
		if time.Since(reported) > reportEvery && s.Logger != nil {
			reported = time.Now()
			s.Logger.Info("fetching the state from a voter", "bytes", len(t.Compressed), "of", t.size)
		}
	}
	return t.Open()
}

// disconnect makes the next request dial again.
func (s *Source) disconnect() {
	s.connecting.Lock()
	defer s.connecting.Unlock()
	if s.conn != nil {
		s.conn.Close()
	}
}

// transfer has the pieces of a state that have arrived.
type transfer struct {
	encoded.State
	source *Source
	oldest bool
	size   int // of the whole state; 0 before the first piece
}

var errOtherBytes = errors.New("the voter encodes this state differently from the one that sent its beginning")

func (t *transfer) next(ctx context.Context) error {
	answer, err := t.source.ask(ctx, askState, stateRequest{Oldest: t.oldest, Revision: t.Revision, Offset: len(t.Compressed)})
	if err != nil {
		return err
	}
	revision, err := strconv.ParseUint(answer.Header.Get(headerRevision), 10, 64)
	size, sizeErr := strconv.Atoi(answer.Header.Get(headerSize))
	hasBytes := len(answer.Data) > 0 && size > 0
	if err != nil || sizeErr != nil || !hasBytes {
		return fmt.Errorf("a voter answered with %d bytes of state %q", len(answer.Data), answer.Header.Get(headerRevision))
	}
	if t.size != 0 && size != t.size {
		return errOtherBytes
	}
	t.Revision, t.size, t.Compressed = log.Revision(revision), size, append(t.Compressed, answer.Data...)
	return nil
}
