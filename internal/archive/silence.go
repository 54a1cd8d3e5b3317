package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// longestPause is the most that a node waits between two looks at the archive, and after its claim has met another one.
const longestPause = 2 * time.Second

// Silence is a time in which no leader has written to an archive.
type Silence struct {
	archive *Archive
	since   time.Time
	signs   map[string]bool
}

// AwaitSilence returns when the archive's last leader has missed two signs of life, and [ErrInUse] if one comes.
// It calls waiting before it waits.
func (a *Archive) AwaitSilence(ctx context.Context, waiting func(node string, limit time.Duration)) (*Silence, error) {
	s := &Silence{archive: a, since: time.Now().Add(-longDead)}
	signs, sign, err := a.signsOfLife(ctx, s.since)
	s.signs = signs
	if err != nil || sign.Time.Before(s.since) {
		return s, err
	}
	limit := 5 * sign.Every / 2
	waiting(sign.Node, limit)
	for end := time.Now().Add(limit); time.Now().Before(end); {
		if !timing.Sleep(ctx, min(sign.Every/2, longestPause)) {
			return nil, ctx.Err()
		}
		if err := s.Check(ctx); err != nil {
			return nil, err
		}
	}
	return s, nil
}

// Check returns [ErrInUse] if the silence has ended.
func (s *Silence) Check(ctx context.Context) error {
	now, _, err := s.archive.signsOfLife(ctx, s.since)
	if err != nil {
		return err
	}
	for sign := range now {
		if !s.signs[sign] {
			return fmt.Errorf("%s %w", s.archive, ErrInUse)
		}
	}
	return nil
}

// Claim ends the silence with a sign of life, for a node that continues the archive's log. At most one of the nodes
// that share a silence gets nil, since each looks for other signs after it has written its own. The others get [ErrInUse].
func (s *Silence) Claim(ctx context.Context, node string) error {
	if err := s.Check(ctx); err != nil {
		return err
	}
	now := time.Now()
	data, err := json.Marshal(alive{Node: node, Time: now.UTC(), Every: aliveRounds * DefaultInterval}) // time enough to start
	if err != nil {
		return err
	}
	key := fmt.Sprintf(aliveFormat+"-%s", now.UnixNano(), node)
	s.signs[key] = true // also if only the answer is lost
	if err := s.archive.beside(aliveRoot).create(ctx, key, data); err != nil {
		return err
	}
	if err = s.Check(ctx); err != nil {
		timing.Sleep(ctx, rand.N(longestPause)) // both may have lost, and must not meet again
	}
	return err
}
