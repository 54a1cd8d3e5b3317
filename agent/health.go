package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/server"
)

// checks returns the health checks that need the agent's parts. The server has the others, and shows all of
// them (server/health.go).
func (n *node) checks() []server.Check {
	all := []server.Check{
		{Name: member.CheckAppends, Run: func(context.Context) (string, error) {
			if err := n.checkDisk(); err != nil {
				return "", err
			}
			if err := n.appendsErr(); err != nil {
				return "", fmt.Errorf("nothing can be appended; the last policies stay in force: %w", err)
			}
			return "accepted", nil
		}},
		{Name: "past", Run: func(context.Context) (string, error) {
			return "no other node has signed a different past", n.members.Heads.Err()
		}},
		{Name: "facts", Run: func(context.Context) (string, error) { return waitingFacts(n.facts) }},
		n.watchMachine(),
		{Name: checkEnforcement, Run: n.checkEnforcement},
		{Name: "ipam", Run: n.checkAddressesLeft},
		{Name: "growth", Run: n.grower.check},
		{Name: "retention", Run: func(ctx context.Context) (string, error) {
			o, err := n.keeper.Forecast(ctx)
			return o.String(), err
		}},
	}
	all = append(all, server.Check{Name: "tunnel", Run: n.overlay.check}, server.Check{Name: checkNodes, Run: n.reach.check},
		server.Check{Name: "host", Run: func(context.Context) (string, error) { return n.services.checkHost() }},
		server.Check{Name: "groups", Run: func(context.Context) (string, error) {
			text, err := groupsOfMachines(n.log.View())
			if limited := n.aws.Limited(); limited != nil {
				text += ", but " + limited.Error()
			}
			return text, err
		}},
		server.Check{Name: "clustermesh", Run: func(context.Context) (string, error) { return otherClusters(n.log.View()) }})
	if n.healer != nil {
		all = append(all, server.Check{Name: "epoch", Run: n.checkEpoch})
	}
	if n.IPVLANMaster != "" {
		all = append(all, server.Check{Name: "datapath", Run: func(context.Context) (string, error) { return n.checkDatapath() }})
	}
	if n.encryption != nil {
		all = append(all, server.Check{Name: "encryption", Run: n.encryption.check})
	}
	if n.Archive != "" {
		all = append(all, n.archiveCheck())
	}
	if n.masq != nil {
		all = append(all, server.Check{Name: "ip-masq-agent", Run: n.masq.check})
	}
	if n.dns != nil {
		all = append(all, server.Check{Name: "dns", Run: func(context.Context) (string, error) { return "the DNS proxy answers", n.dns.Err() }})
	}
	if n.proxies != nil {
		all = append(all, server.Check{Name: "proxies", Run: n.proxies.Check})
	}
	if n.Services != nil {
		all = append(all, server.Check{Name: "services", Run: func(context.Context) (string, error) {
			if err := n.log.View().CheckServiceAddresses(); err != nil {
				return "", err
			}
			return n.services.check()
		}})
		if n.Services.Masquerade {
			all = append(all, server.Check{Name: "masquerade", Run: n.checkMasquerade})
		}
	}
	all = append(all, server.Check{Name: "sockops", Run: n.sockOps.check}, server.Check{Name: "netfilter", Run: n.checkNetfilter})
	if n.source != nil {
		all = append(all, server.Check{Name: "voters", Run: func(context.Context) (string, error) { return followerHealth(n.source.Health()) }})
	}
	return all
}

// appendsErr returns why the cluster takes no events of this node, or nil.
func (n *node) appendsErr() error { return cmp.Or(n.reporter.Err(), n.reporter.Refusal()) }

// checkDisk returns an error while this node cannot store events.
func (n *node) checkDisk() error {
	err := n.log.CheckDisk()
	switch {
	case err == nil:
		return nil
	case len(n.peers.Voters()) > 1:
		return fmt.Errorf("%s%w", member.CannotStore, err)
	}
	return fmt.Errorf("appends are refused: %w", err)
}

// checkNetfilter lists the firewall chains that have no rules but slow down packets.
func (n *node) checkNetfilter(context.Context) (string, error) {
	idle, others, err := n.kernel.EmptyChains()
	switch {
	case err != nil:
		return "", err
	case len(idle) > 0:
		return "these have no rules, but slow down packets between containers and the outside: " + strings.Join(idle, ", "), nil
	case others > 0:
		return "every chain that packets pass has rules", nil
	}
	return "no packet passes netfilter", nil
}

// otherClusters checks that all connected clusters answer.
func otherClusters(view fsm.View) (string, error) {
	var heard, silent []string
	for x := range view.RemoteClusters() {
		if x.Silent {
			silent = append(silent, x.Name)
		} else {
			heard = append(heard, x.Name)
		}
	}
	switch {
	case len(silent) > 0:
		return "", fmt.Errorf("silent: %s; their backends get connections only if there are no others; see `varve clustermesh status`", strings.Join(silent, ", "))
	case len(heard) > 0:
		return "followed: " + strings.Join(heard, ", "), nil
	}
	return "no other cluster is connected", nil
}

// groupsOfMachines checks that the last update of all groups in policies succeeded.
func groupsOfMachines(view fsm.View) (string, error) {
	known, failing := 0, []string(nil)
	for g := range view.Groups() {
		if known++; g.Failure != "" {
			failing = append(failing, fmt.Sprintf("%s: %s", g.Group, g.Failure))
		}
	}
	if len(failing) > 0 {
		return "", fmt.Errorf("no new answer, so the last one is used for %s", strings.Join(failing, "; "))
	}
	return fmt.Sprintf("%d groups are up to date", known), nil
}

// voterSilence is how long all voters may be silent. Normally they send something each second.
const voterSilence = 10 * time.Second

// followerHealth checks a node that follows the voters.
func followerHealth(h stream.Health) (string, error) {
	if h.Diverged != nil {
		return "", fmt.Errorf("the state of this node differs from that of the voters: %w; remove the node and let it join again", h.Diverged)
	}
	if h.Heard.IsZero() {
		return "", errors.New("no voter has answered yet: this node still enforces its last policies, but gets no changes")
	}
	if silent := time.Since(h.Heard); silent > voterSilence {
		return "", fmt.Errorf("no voter has answered for %s: this node still enforces its last policies, but gets no changes", silent.Round(time.Second))
	}
	return fmt.Sprintf("at revision %d", h.Head.Revision), nil
}

// waitingFacts returns how many events of this node still wait for the log. It fails only after an error, if they have
// waited longer than unhealthyAfter.
func waitingFacts(facts *cluster.Facts) (string, error) {
	n, since, err := facts.Waiting()
	if n == 0 {
		return "the log has all events of this node", nil
	}
	text := fmt.Sprintf("%d events of this node have been waiting for the log since %s", n, since.UTC().Format(time.RFC3339))
	if err == nil || time.Since(since) < unhealthyAfter {
		return text, nil
	}
	return "", fmt.Errorf("%s: %w", text, err)
}
