//go:build linux

package encryption

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/phrase"
	"github.com/varve-net/varve/internal/x/system"
	"github.com/varve-net/varve/projections/ipsec"
)

// summary is what the check says about the last step that has succeeded.
type summary struct {
	encrypted      int
	plain, waiting []string
	dropped        sealRows // for removed nodes
}

func (e *encryption) summarise(ctx context.Context) error {
	rows, err := e.Seals.Rows(ctx)
	if err != nil {
		return err
	}
	s := summary{dropped: sealRows{}}
	for key, row := range rows {
		if row.Until != 0 {
			s.dropped[key] = row
		}
	}
	for _, p := range e.peers {
		switch p.State {
		case ipsec.Encrypted:
			s.encrypted++
		case ipsec.Waiting:
			s.waiting = append(s.waiting, p.Name)
		default:
			s.plain = append(s.plain, p.Name)
		}
	}
	s.plain, s.waiting = slices.Compact(s.plain), slices.Compact(s.waiting)
	e.mu.Lock()
	defer e.mu.Unlock()
	e.summary = s
	return nil
}

func (e *encryption) Checks() []component.Check {
	return []component.Check{{Name: "encryption", Run: e.check}}
}

func (e *encryption) check(context.Context) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	plain, waiting := e.summary.plain, e.summary.waiting
	err := errors.Join(e.fileErr, e.err)
	if names := slices.Sorted(maps.Keys(e.distrusted)); len(names) > 0 {
		err = errors.Join(err,
			fmt.Errorf("the key of %s is refused: %w; remove that node, and let it join again", phrase.List(names, 5), e.distrusted[names[0]]))
	}
	var foreign []string
	for _, x := range e.foreign.In(e.View()) {
		foreign = append(foreign, x.Ref.String())
	}
	if len(foreign) > 0 {
		err = errors.Join(err, errors.New(ForeignText(foreign)))
	}
	if len(waiting) > 0 {
		err = errors.Join(err, fmt.Errorf("nothing is sent to %s until it can receive encrypted packets again", strings.Join(waiting, ", ")))
	}
	if len(plain) > 0 {
		what := "in clear text"
		if e.Settings.Strict {
			what = "not at all"
		}
		err = errors.Join(err, fmt.Errorf("packets go %s to %s; see `varve encrypt status`", what, strings.Join(plain, ", ")))
	}
	text := fmt.Sprintf("IPsec to %d addresses of other nodes", e.summary.encrypted)
	if count, left := e.summary.dropped.lingering(system.SinceBoot()); count > 0 {
		text += fmt.Sprintf("; packets for %d addresses and ranges of removed nodes are dropped for %s more", count, left.Round(time.Second))
	}
	return text, err
}
