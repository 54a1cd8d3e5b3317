package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/internal/server"
)

// leaderTimeout is how long silentNodes waits for the leader.
const leaderTimeout = 5 * time.Second

// silentNodes returns the nodes that do not report to the leader. health has the results of this node's checks.
func silentNodes(ctx context.Context, c *server.Membership, health map[string]error) (names []string) {
	if states, err := c.Coordinator.States(c.Report(health)); err == nil { // only the leader has the states
		for i := range states {
			if states[i].Silent() {
				names = append(names, states[i].Name)
			}
		}
		return names
	}
	ctx, cancel := context.WithTimeout(ctx, leaderTimeout)
	defer cancel()
	status, err := c.Peers.Cluster(c.Peers.Leader()).Status(ctx, connect.NewRequest(&varvev1.ClusterStatusRequest{}))
	if err != nil || status.Msg.Partial {
		return nil
	}
	for _, x := range status.Msg.Nodes {
		if x.Silent {
			names = append(names, x.Name)
		}
	}
	return names
}

// problems returns the failed checks for the leader, sorted.
func problems(health map[string]error) (failed []string) {
	for check, err := range health {
		if err != nil {
			failed = append(failed, check+": "+err.Error())
		}
	}
	slices.Sort(failed)
	return failed
}

// statusOrder is the order in which `varve status` shows the checks of the parts. Others come last.
var statusOrder = strings.Fields(
	`kubernetes hubble files appends raft past facts machine other-networks enforcement ipam ranges upgrade corrections growth
	retention tunnel nodes host groups clustermesh apiserver epoch
	datapath encryption archive parquet jetstream ip-masq-agent dns proxies services host-ports backends
	masquerade nat sockops features netfilter role voters
	objects owners secrets backup copies packets drop-events`)

// inOrder sorts checks by statusOrder. The server has some of its own (internal/kit/api/health).
func inOrder(checks []server.Check) []server.Check {
	place := func(c server.Check) uint { return uint(slices.Index(statusOrder, c.Name)) } // -1 becomes the largest
	slices.SortStableFunc(checks, func(a, b server.Check) int { return cmp.Compare(place(a), place(b)) })
	return checks
}

// checkCredentials fails if a user of credentials has refused its newest files.
func checkCredentials(files []func() error) (string, error) {
	var refused []string
	for _, problem := range files {
		if err := problem(); err != nil {
			refused = append(refused, err.Error())
		}
	}
	if len(refused) > 0 {
		return "", errors.New(strings.Join(refused, "; "))
	}
	return "no changed file was refused", nil
}

// factsPatience is how long events of this node may fail to reach the log.
const factsPatience = 5 * time.Second

// waitingFacts returns how many events of this node still wait for the log. It fails only after an error, if they have
// waited longer than factsPatience.
func waitingFacts(facts *cluster.Facts) (string, error) {
	n, since, err := facts.Waiting()
	if n == 0 {
		return "the log has all events of this node", nil
	}
	text := fmt.Sprintf("%d events of this node have been waiting for the log since %s", n, since.UTC().Format(time.RFC3339))
	if err == nil || time.Since(since) < factsPatience {
		return text, nil
	}
	return "", fmt.Errorf("%s: %w", text, err)
}
