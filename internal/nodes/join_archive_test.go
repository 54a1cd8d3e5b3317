//go:build linux

package nodes

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/cluster/epoch"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/archive"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/witness"
)

// writeArchive is one round of a leader with the log of a stopped node.
func writeArchive(t *testing.T, c JoinConfig, dir string) {
	t.Helper()
	a, err := archive.Open(dir)
	joinMust(t, err)
	joinMust(t, c.readLog(t.Context(), func(p *past.Past, view fsm.View) error {
		w := &archive.Writer{
			Archive: a, Node: c.Node, Past: p, View: func() fsm.View { return view }, Interval: 10 * time.Millisecond, Logger: c.Logger,
		}
		w.Head = func(context.Context) (*witness.Head, error) { return nil, errors.New("no key") }
		_, err := w.Round(t.Context(), true)
		return err
	}))
}

// Two first nodes wait for an operator, who confirms both, or only one.
func TestOneFirstNodeContinuesTheArchive(t *testing.T) {
	for name, confirmsBoth := range map[string]bool{"both are confirmed": true, "one is confirmed": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			writeArchive(t, releasedCopy(t, "n1", "n2", "n3"), dir)
			start := func(node string) (c JoinConfig, says chan string, confirm chan struct{}, ended chan error) {
				says, confirm, ended = make(chan string, 100), make(chan struct{}), make(chan error, 1)
				c = machine(t, node)
				c.Archive = dir
				c.AwaitOperator = func(ctx context.Context, p epoch.Prompt) (epoch.Confirmation, error) {
					says <- p.Why.Error()
					confirmed := confirm
					if p.Known == 0 {
						confirmed = nil
					}
					select {
					case <-confirmed:
						return epoch.Confirmation{By: "operator", Revision: p.Head}, nil
					case <-ctx.Done():
						return epoch.Confirmation{}, ctx.Err()
					}
				}
				go func() {
					_, err := identity(t, c)
					ended <- err
				}()
				return c, says, confirm, ended
			}
			hears := func(says chan string, words string) {
				t.Helper()
				testwait.True(t, "the node says "+words, func() bool {
					for len(says) > 0 {
						if strings.Contains(<-says, words) {
							return true
						}
					}
					return false
				})
			}
			first, firstSays, confirmFirst, firstEnded := start("a")
			_, secondSays, confirmSecond, secondEnded := start("b")
			hears(firstSays, "has no state yet")
			hears(firstSays, "confirm-backup")
			hears(secondSays, "confirm-backup")

			close(confirmFirst)
			joinMust(t, <-firstEnded)
			if confirmsBoth {
				close(confirmSecond)
			}
			hears(secondSays, "whether the cluster of the archive still runs")
			writeArchive(t, first, dir)
			if err := <-secondEnded; !errors.Is(err, archive.ErrInUse) {
				t.Errorf("the second node ends with %v", err)
			}
		})
	}
}
