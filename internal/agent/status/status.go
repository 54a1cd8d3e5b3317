// Package status has those lines of `varve status` that belong to no other part, and the order of all lines.
package status

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/agent/config"
	"github.com/varve-net/varve/internal/kit/part"
	"github.com/varve-net/varve/internal/server"
	"github.com/varve-net/varve/projections"
)

// statusOrder is the order in which `varve status` shows the checks of the parts. Others come last.
var statusOrder = strings.Fields(
	`kubernetes hubble files appends raft past facts machine other-networks enforcement ipam ranges upgrade corrections growth
	retention tunnel nodes host groups clustermesh apiserver epoch
	datapath encryption archive parquet jetstream ip-masq-agent dns proxies services host-ports backends
	masquerade nat sockops features netfilter role voters`)

// InOrder returns checks for the server, which has some of its own (internal/kit/api/health).
func InOrder(checks []part.Check) (all []server.Check) {
	for _, c := range checks {
		all = append(all, server.Check(c))
	}
	place := func(c server.Check) uint { return uint(slices.Index(statusOrder, c.Name)) } // -1 becomes the largest
	slices.SortStableFunc(all, func(a, b server.Check) int { return cmp.Compare(place(a), place(b)) })
	return all
}

// CredentialFiles has a function for each user of such files. It returns why the newest files are not in use, or nil.
type CredentialFiles []func() error

// Check fails if a user has refused its newest files.
func (files CredentialFiles) Check(context.Context) (string, error) {
	var problems []string
	for _, problem := range files {
		if err := problem(); err != nil {
			problems = append(problems, err.Error())
		}
	}
	if len(problems) > 0 {
		return "", errors.New(strings.Join(problems, "; "))
	}
	return "no changed file was refused", nil
}

// OtherClusters checks that all connected clusters answer.
func OtherClusters(view fsm.View) (string, error) {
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
		return "", fmt.Errorf("silent: %s; their backends get connections only if there are no others; see `varve clustermesh status`",
			strings.Join(silent, ", "))
	case len(heard) > 0:
		return "followed: " + strings.Join(heard, ", "), nil
	}
	return "no other cluster is connected", nil
}

// Groups checks that the last update of all groups in policies succeeded.
func Groups(view fsm.View) (string, error) {
	known, failing := 0, []string(nil)
	for g := range view.Groups() {
		known++
		if g.Failure != "" {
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

// Follower checks a node that follows the voters.
func Follower(h stream.Health) (string, error) {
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

// factsPatience is how long events of this node may fail to reach the log.
const factsPatience = 5 * time.Second

// WaitingFacts returns how many events of this node still wait for the log. It fails only after an error, if they have
// waited longer than factsPatience.
func WaitingFacts(facts *cluster.Facts) (string, error) {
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

// IPVLAN reports restrictions of IPVLAN that concern this node's containers.
func IPVLAN(c *config.Config, tables *projections.Tables, local []*fsm.Endpoint) (string, error) {
	asks := map[uint32]bool{}
	for row := range tables.Endpoints.All() {
		if v := row.Value; (v.Egress.Flags|v.Ingress.Flags)&(abi.PolicyAsks|abi.PolicyRequests) != 0 {
			asks[row.Key.ID] = true
		}
	}
	var closed []string
	for _, e := range local {
		if asks[e.ID] {
			closed = append(closed, e.Ref.String())
		}
	}
	if len(closed) > 0 {
		return "", fmt.Errorf("%s: connections under such rules stay closed for %s", c.NoProxies(), strings.Join(closed, ", "))
	}
	return "containers are IPVLAN slaves of " + c.IPVLANMaster +
		"; a container with CAP_NET_ADMIN can remove its policy, for up to ten seconds each time", nil
}
