package self

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/socket"
	"github.com/varve-net/varve/internal/x/timing"
)

// CheckEnforcement is the name of the check. It does not decide whether this node is ready: it fails during an
// upgrade, which must go on to mend it.
const CheckEnforcement = "enforcement"

// enforcementErr returns an error if the configured mode is not in force. The leader leaves it out of this node's
// description while some node cannot read it.
func (n *Announcer) enforcementErr(view fsm.View) error {
	if have := view.Enforcement(n.Node); have != n.Enforcement {
		return fmt.Errorf("%s is NOT in force, but %s: a node of an older version cannot read the mode; "+
			"upgrade or remove it (`varve cluster status` has the versions)",
			n.Enforcement.Setting(), have.Setting())
	}
	return nil
}

// Checks implements [component.Checker].
func (n *Announcer) Checks() []component.Check {
	return []component.Check{{Name: CheckEnforcement, Run: n.checkEnforcement}}
}

var notEnforcing = index.Nodes(func(n *fsm.Node) bool { return n.Enforcement == fsm.EnforceNever })

// checkEnforcement says which mode is in force, and how many nodes enforce no policy.
func (n *Announcer) checkEnforcement(context.Context) (string, error) {
	view := n.Facts.State()
	if err := cmp.Or(n.enforcementErr(view), n.unlistedErr(view)); err != nil {
		return "", err
	}
	text := n.Enforcement.Setting() + ": "
	switch n.Enforcement {
	case fsm.EnforceNever:
		return socket.Warning + text + "NO POLICY IS ENFORCED on this node", nil
	case fsm.EnforceAlways:
		text += "all endpoints are isolated"
	case fsm.EnforceDefault:
		text += "policies say which endpoints are isolated"
	}
	if open := notEnforcing.In(view); len(open) > 0 {
		text += fmt.Sprintf("; %sNO POLICY IS ENFORCED on %d of the other nodes, such as %s", socket.Warning, len(open), open[0].Name)
	}
	return text, nil
}

// announceEnforcement describes this node again until the log has its mode. Each attempt is an event, so the
// pauses grow. They start again when the versions in the cluster change.
func (n *Announcer) announceEnforcement(ctx context.Context) {
	if n.Enforcement == fsm.EnforceDefault {
		return
	}
	var seen []string
	var left time.Duration // until the next attempt
	backoff := timing.Backoff{First: 2 * time.Second, Max: time.Hour}
	for timing.Sleep(ctx, time.Second) {
		view := n.Facts.State()
		err := n.enforcementErr(view)
		if err == nil {
			continue
		}
		if now := versionsIn(view); !slices.Equal(now, seen) {
			n.Logger.Error("the enforcement mode waits for an upgrade", "error", err)
			seen, left = now, 0
			backoff.Reset()
		}
		left -= time.Second
		if left > 0 {
			continue
		}
		left = backoff.Next()
		if err := n.Announce(ctx); err != nil && ctx.Err() == nil {
			n.Logger.Warn("the enforcement mode could not be recorded; trying again", "error", err)
		}
	}
}

// versionsIn returns the versions that the nodes run, each once.
func versionsIn(view fsm.View) (versions []string) {
	for n := range view.Nodes() {
		if !n.Left && !slices.Contains(versions, n.Version) {
			versions = append(versions, n.Version)
		}
	}
	slices.Sort(versions)
	return versions
}
