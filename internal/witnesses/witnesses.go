// Package witnesses compares the log with signed heads that were kept elsewhere.
package witnesses

import (
	"context"
	"errors"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/convert"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/witness"
)

// Checker compares the log with signed heads.
type Checker struct {
	Log  states.Source
	Past *past.Past
}

// Check compares the log with heads that were kept elsewhere.
func (c *Checker) Check(ctx context.Context, lines []string) ([]*varvev1.Testimony, error) {
	var out []*varvev1.Testimony
	now := c.Log.View()
	for i, line := range lines {
		h, err := witness.Parse(line)
		if err != nil {
			return nil, apierr.Invalid("witnesses[%d]: %v", i, err)
		}
		t := &varvev1.Testimony{Head: convert.Head(h), KeyKnown: IsKeyKnown(now, h)}
		err = c.Past.CheckHead(ctx, now, h)
		_, contradicts := errors.AsType[*past.DivergedError](err)
		switch {
		case err == nil:
			t.Verdict = varvev1.Testimony_SAME
			if len(h.Tables) == 0 {
				t.Message = "this head covers the events, but no checkpoint"
			}
		case ctx.Err() != nil:
			return nil, apierr.FromLog(ctx.Err())
		case contradicts:
			t.Verdict, t.Message = varvev1.Testimony_DIFFERS, err.Error()
		case errors.Is(err, log.ErrCompacted), errors.Is(err, log.ErrCorrupt):
			t.Verdict, t.Message = varvev1.Testimony_NOT_KEPT, err.Error()
		default:
			return nil, apierr.FromPast(ctx, err)
		}
		out = append(out, t)
	}
	return out, nil
}

// IsKeyKnown tells whether a head was signed with a key that the state has for the head's node.
func IsKeyKnown(view fsm.View, h *witness.Head) bool {
	n, ok := view.Node(h.Node)
	return ok && slices.ContainsFunc(n.Keys, func(k fsm.NodeKey) bool { return k.Key == h.Key })
}
