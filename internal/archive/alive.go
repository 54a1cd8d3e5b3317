package archive

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/varve-net/varve/internal/timing"
)

const (
	aliveKey = "alive"
	// aliveRounds is the number of a writer's intervals between two signs of life.
	aliveRounds = 6
	// longDead is the age from which a sign of life is believed to be old, although two clocks are compared.
	longDead = 24 * time.Hour
)

// alive is the leader's sign of life.
type alive struct {
	Node  string        `json:"node"`
	Time  time.Time     `json:"time"`
	Every time.Duration `json:"every_ns"`
}

func (a *Archive) showAlive(ctx context.Context, sign alive) error {
	data, err := json.Marshal(sign)
	if err != nil {
		return err
	}
	return a.put(ctx, aliveKey, data)
}

// AwaitSilence returns nil when the archive's last leader has missed two signs of life, and [ErrInUse] if one comes.
// It calls waiting before it waits.
func (a *Archive) AwaitSilence(ctx context.Context, waiting func(node string, limit time.Duration)) error {
	first, err := a.get(ctx, aliveKey, 0)
	if err != nil {
		return ignoreMissing(err)
	}
	var sign alive
	if json.Unmarshal(first, &sign) != nil || sign.Every <= 0 { // the object is incomplete
		sign = alive{Time: time.Now(), Every: aliveRounds * DefaultInterval}
	}
	if time.Since(sign.Time) > longDead {
		return nil
	}
	const looks = 5
	waiting(sign.Node, looks*sign.Every/2)
	for range looks {
		if !timing.Sleep(ctx, sign.Every/2) {
			return ctx.Err()
		}
		now, err := a.get(ctx, aliveKey, 0)
		if err != nil {
			return err
		}
		if !bytes.Equal(now, first) {
			return fmt.Errorf("%s %w", a, ErrInUse)
		}
	}
	return nil
}
