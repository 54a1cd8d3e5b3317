package agent

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/timing"
)

// checkEnforcement is the name of the check. It does not decide whether this node is ready: it fails during an
// upgrade, which must go on to mend it.
const checkEnforcement = "enforcement"

// enforcement returns the configured mode.
func (c *Config) enforcement() fsm.Enforcement {
	if c.EnablePolicy == "default" {
		return fsm.EnforceDefault
	}
	return fsm.Enforcement(c.EnablePolicy)
}

// enforcementErr returns an error if the configured mode is not in force. The leader leaves it out of this node's
// description while some node cannot read it.
func (n *node) enforcementErr(view fsm.View) error {
	if have := view.Enforcement(n.Node); have != n.enforcement() {
		return fmt.Errorf("%s is NOT in force, but %s: a node of an older version cannot read the mode; upgrade or remove it (`varve cluster status` has the versions)",
			n.enforcement().Setting(), have.Setting())
	}
	return nil
}

// checkEnforcement says which mode is in force, and how many nodes enforce no policy.
func (n *node) checkEnforcement(context.Context) (string, error) {
	view := n.state()
	if err := n.enforcementErr(view); err != nil {
		return "", err
	}
	text := n.enforcement().Setting() + ": "
	switch n.enforcement() {
	case fsm.EnforceNever:
		return text + "NO POLICY IS ENFORCED on this node", nil
	case fsm.EnforceAlways:
		text += "all endpoints are isolated"
	case fsm.EnforceDefault:
		text += "policies say which endpoints are isolated"
	}
	if open := view.NodesWith(fsm.EnforceNever); len(open) > 0 {
		text += fmt.Sprintf("; NO POLICY IS ENFORCED on %d of the other nodes, such as %s", len(open), open[0])
	}
	return text, nil
}

// announceEnforcement describes this node again until the log has its mode. Each attempt is an event, so the
// pauses grow. They start again when the versions in the cluster change.
func (n *node) announceEnforcement(ctx context.Context) {
	if n.enforcement() == fsm.EnforceDefault {
		return
	}
	var seen []string
	var waited, pause time.Duration
	for timing.Sleep(ctx, time.Second) {
		view := n.state()
		err := n.enforcementErr(view)
		if err == nil {
			continue
		}
		if now := versionsIn(view); !slices.Equal(now, seen) {
			n.Logger.Error("the enforcement mode waits for an upgrade", "error", err)
			seen, waited, pause = now, 0, time.Second
		}
		if waited += time.Second; waited < pause {
			continue
		}
		waited, pause = 0, min(2*pause, time.Hour)
		if err := n.announce(ctx); err != nil && ctx.Err() == nil {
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
