package retention

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
)

// Forecast says how large a history is, and what will be deleted next.
type Forecast struct {
	Bytes    int64 // of records and checkpoints
	MaxBytes int64 // 0: no limit
	// Next is the newest revision of those that will be deleted next, and NextNS is its
	// time. 0: nothing will be deleted.
	Next   log.Revision
	NextNS int64
	// In is the time until the deletion, if the history keeps growing as before.
	In time.Duration
}

// warnAhead is how long before a deletion a keeper warns about it.
const warnAhead = 30 * 24 * time.Hour

// Forecast returns the outlook for the current history.
func (k *Keeper) Forecast(ctx context.Context) (Forecast, error) {
	h := k.Log.History()
	segments, err := h.Segments()
	if err != nil {
		return Forecast{}, err
	}
	checkpoints, err := k.checkpointBytes()
	if err != nil {
		return Forecast{}, err
	}
	o := Forecast{MaxBytes: k.MaxBytes}
	for _, s := range segments {
		o.Bytes += s.Bytes
	}
	for _, c := range checkpoints {
		o.Bytes += c.bytes
	}
	if len(segments) == 0 || segments[0].Last < segments[0].First || k.MaxAge == 0 && (k.MaxBytes == 0 || len(segments) < 2) {
		return o, nil
	}
	first, err := k.Past.Record(ctx, segments[0].First)
	if err != nil {
		return o, ignoreLost(err)
	}
	last, err := k.Past.Record(ctx, min(segments[0].Last, k.Log.View().Revision()))
	if err != nil {
		return o, ignoreLost(err)
	}
	o.Next, o.NextNS, o.In = last.Revision, last.TimeNS, 1<<63-1
	now := k.Now().UnixNano()
	// A new history grows fast at first, so do not extrapolate before it is half full.
	if age := now - first.TimeNS; k.MaxBytes > 0 && o.Bytes > k.MaxBytes/2 && len(segments) > 1 {
		left := float64(age) * float64(k.MaxBytes-o.Bytes) / float64(o.Bytes)
		o.In = time.Duration(min(max(left, 0), 1<<62))
	}
	if in := max(0, time.Duration(first.TimeNS-now)+k.MaxAge); k.MaxAge > 0 && in < o.In {
		o.Next, o.NextNS, o.In = first.Revision, first.TimeNS, in
	}
	return o, nil
}

// ignoreLost returns nil for damaged or deleted records, which are reported elsewhere, and for those that are not applied yet.
func ignoreLost(err error) error {
	if errors.Is(err, log.ErrCorrupt) || errors.Is(err, log.ErrCompacted) || errors.Is(err, past.ErrFuture) {
		return nil
	}
	return err
}

// Soon reports whether a part of the history will be deleted soon.
func (o Forecast) Soon() bool { return o.Next > 0 && o.In < warnAhead }

// String describes the outlook for an operator.
func (o Forecast) String() string {
	text := fmt.Sprintf("%d MiB", o.Bytes>>20)
	if o.MaxBytes > 0 {
		text += fmt.Sprintf(" of %d", o.MaxBytes>>20)
	}
	if o.Soon() {
		in := "now"
		if days := o.In / (24 * time.Hour); days > 0 {
			in = fmt.Sprintf("in about %d days", days)
		}
		text += fmt.Sprintf("; events before %s will be deleted %s (`varve log backup` makes a copy)", time.Unix(0, o.NextNS).UTC().Format(time.DateOnly), in)
	}
	return text
}

// warnOfDeletion warns once a day if records will be deleted soon.
func (k *Keeper) warnOfDeletion(ctx context.Context) (bool, error) {
	if now := k.Now(); now.Sub(k.warned) >= checkEvery {
		o, err := k.Forecast(ctx)
		if err != nil {
			return false, err
		}
		k.warned = now
		if o.Soon() {
			k.Logger.Warn("the oldest events of the history will be deleted soon; to keep them, make a copy with `varve log backup`, or raise --history-max-bytes or --history-max-age",
				"up_to_revision", o.Next, "of", time.Unix(0, o.NextNS).UTC(), "in", o.In.Round(time.Hour), "bytes", o.Bytes, "max_bytes", o.MaxBytes)
		}
	}
	return false, nil
}

type checkpointSize struct {
	at    log.Revision
	bytes int64
}

// checkpointBytes returns the sizes of the checkpoints, sorted by revision.
func (k *Keeper) checkpointBytes() ([]checkpointSize, error) {
	h := k.Log.History()
	var out []checkpointSize
	for _, at := range h.Checkpoints() {
		bytes, err := h.CheckpointBytes(at)
		if err != nil {
			return nil, err
		}
		out = append(out, checkpointSize{at, bytes})
	}
	return out, nil
}
