package nodes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/node"
)

// logChecks returns the checks of the log of an agent or a recorder.
func logChecks(n *node.Agent) []component.Component {
	return []component.Component{
		component.Status(member.CheckAppends, func(context.Context) (string, error) { return checkAppends(n) }),
		component.If(n.Log.LostEntries() != nil, component.Status("raft", func(context.Context) (string, error) { return checkRaft(n) })),
		component.Status("past", func(context.Context) (string, error) {
			return "no other node has signed a different past", n.Members.Heads.Err()
		}),
	}
}

const remedyForAppends = "start or repair the voters that `varve cluster status` names"

// checkAppends checks that the cluster takes events of this node.
func checkAppends(n *node.Agent) (string, error) {
	if err := n.DiskErr(); err != nil {
		return "", err
	}
	if err := n.AppendsErr(); err != nil {
		return "", fmt.Errorf("nothing can be appended; the last policies stay in force: %w; %s", err, remedyForAppends)
	}
	return "accepted", nil
}

// checkRaft is for a voter that has started without entries that it had.
func checkRaft(n *node.Agent) (string, error) {
	if err := n.Log.LostEntries(); err != nil {
		return "", fmt.Errorf("%w, and votes only for a node that has them; start all voters. "+
			"If they run and elect no leader, no copy is left: run `varve cluster recover` on the one with the highest revision", err)
	}
	return "the entries that were lost through damage have come again", nil
}

// voterSilence is how long all voters may be silent. Normally they send something each second.
const voterSilence = 10 * time.Second

// CheckVoters checks a node that follows the voters.
func CheckVoters(h stream.Health) (string, error) {
	if h.Diverged != nil {
		return "", fmt.Errorf("the state of this node differs from that of the voters: %w; remove the node and let it join again", h.Diverged)
	}
	if h.Heard.IsZero() {
		return "", errors.New("no voter has answered yet: this node still enforces its last policies, but gets no changes")
	}
	if silent := time.Since(h.Heard); silent > voterSilence {
		return "", fmt.Errorf("no voter has answered for %s: this node still enforces its last policies, but gets no changes",
			silent.Round(time.Second))
	}
	return fmt.Sprintf("at revision %d", h.Head.Revision), nil
}
