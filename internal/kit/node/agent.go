package node

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/stream"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/api/access"
	"github.com/varve-net/varve/internal/kit/api/health"
	"github.com/varve-net/varve/internal/kit/api/membership"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
	"github.com/varve-net/varve/projections"
)

// Agent is a running agent or recorder. What belongs to a feature is in Shared.
type Agent struct {
	Config
	feature.Shared

	ID     cluster.Identity
	Votes  bool             // the node replicates the log with Raft; if false, it follows the voters
	Listen net.ListenConfig // for all addresses in the settings
	// FixedRanges are the pod CIDRs of the settings, not those of the orchestrator.
	FixedRanges []netip.Prefix
	Components  *component.Set
	Log         *raftlog.Log
	Source      *stream.Source // where the log comes from; nil if the node votes
	Past        *past.Past
	// HoldHistory keeps retention from deleting the events after the revision that copied returns.
	HoldHistory  func(copied func() log.Revision)
	Vocabularies *member.Vocabularies
	Credentials  *trust.Credentials
	Peers        *member.Peers
	Port         *port.Port // nil: no other node can reach this one
	ClusterPort  uint16     // the number of Port; 0: none

	// Kernel is set from [Steps.Kernel] on, except in a recorder.
	Kernel *dataplane.Dataplane

	// These are set from [Steps.Journal] on, except in a recorder.
	Facts     *cluster.Facts
	Announcer *self.Announcer

	// These are set from [Steps.Host] on, except in a recorder.
	Loop Loop
	// State is what the node builds its tables from. It also has the node's events that still wait for the log.
	State State
	// Containers returns the endpoints of this node.
	Containers func() []*fsm.Endpoint

	// FlowsWritten is closed after the last flows are in the record. It is set from [Steps.Observe] on.
	FlowsWritten <-chan struct{}

	// These are set from [Steps.Member] on.
	Members  *membership.Node
	Reporter *member.Reporter

	// API is completed until [Steps.Serve]. Its Signer is set from [Steps.Observe] on.
	API API
	// Logins checks the users of the orchestrator, also in a recorder; nil: there is none.
	Logins orchestrator.LoginProvider
	// Served returns the values that the features have provided to the API. It works once the parts run.
	Served func() *feature.Shared
	// HandlerFor returns a handler of the API for a caller whom a feature has authenticated. It works once the parts run.
	HandlerFor func(lookup func() (access.Actor, error)) http.Handler

	Reports
}

// API is what the server will be made from.
type API struct {
	feature.APIConfig
	feature.Shared
}

// Reports has what features add to the node's reports about itself, until [Steps.Serve].
type Reports struct {
	// AboutOthers names the checks that another machine can make fail. /healthz ignores them.
	AboutOthers []string
	// Local names the checks that nothing outside this node can make fail. /readyz looks only at them.
	Local []string
	// CredentialFiles has a function for each user of such files. It returns why the newest files are not in use, or nil.
	CredentialFiles []func() error
	// UpgradeWait is as in [member.Report].
	UpgradeWait time.Duration
}

// Loop keeps the kernel equal to the log.
type Loop interface {
	// Current returns the tables in force, or nil before the first ones are written.
	Current() *projections.Tables
	// Stalled reports whether the last round has failed.
	Stalled() bool
	// Wait returns when the kernel enforces a revision, or when that fails.
	Wait(ctx context.Context, revision log.Revision) error
}

// State is a View that changes.
type State interface {
	View() fsm.View
	// Changed returns a channel that is closed at the next change of the log.
	Changed() <-chan struct{}
}

// Author returns what appends the events of this node's agent.
func (n *Agent) Author() self.Author { return self.Author{Identity: n.ID, Log: n.Log} }

// Leads reports whether this node is the leader, as far as it knows.
func (n *Agent) Leads() bool {
	leader, _ := n.Log.Leader()
	return n.Votes && leader == n.ID.ServerID
}

// Coordinates reports whether this node is the leader, and ready to act as one.
func (n *Agent) Coordinates() bool {
	if n.Members.Coordinator == nil {
		return false
	}
	_, leads := n.Members.Coordinator.Leads()
	return leads
}

// Enforced returns the revision of the tables in the kernel; 0 before the first ones, and in a recorder.
func (n *Agent) Enforced() log.Revision {
	if n.Loop == nil || n.Loop.Current() == nil {
		return 0
	}
	return n.Loop.Current().Revision
}

// AppendsErr returns why the cluster takes no events of this node, or nil.
func (n *Agent) AppendsErr() error { return cmp.Or(n.Reporter.Err(), n.Reporter.Refusal()) }

// DiskErr returns an error while this node cannot store events.
func (n *Agent) DiskErr() error {
	err := n.Log.CheckDisk()
	switch {
	case err == nil:
		return nil
	case len(n.Peers.Voters()) > 1:
		return fmt.Errorf("%s%w", member.CannotStore, err)
	}
	return fmt.Errorf("appends are refused: %w", err)
}

// AddStatusLine adds a line of `varve status` that runs only when it asks, and is no part of the node's health.
func (n *Agent) AddStatusLine(name string, run func(context.Context) (string, error)) {
	n.API.StatusOnly = append(n.API.StatusOnly, health.Check{Name: name, Run: run})
}
