package epoch

import (
	"context"
	"errors"
	"iter"
	"net/netip"

	"github.com/varve-net/varve/log"
)

// Registry is an orchestrator that knows for certain which machines exist. All calls must be linearizable: no answer
// may come from a cache.
type Registry interface {
	// Owner returns the orchestrator's cluster.
	Owner(ctx context.Context) (Owner, error)
	// Read returns the cluster's record, or the zero value if there is none.
	Read(ctx context.Context) (Record, error)
	// Swap stores a record, if the stored one still has its Version. Otherwise the error is [ErrConflict].
	Swap(ctx context.Context, r Record) error
	// Machine returns a machine, or nil if it was deleted.
	Machine(ctx context.Context, name string) (*Machine, error)
	// Machines yields all machines, or only those of the control plane.
	Machines(ctx context.Context, controlPlane bool) iter.Seq2[*Machine, error]
	// SetMark stores what this machine says about itself. No other machine can.
	SetMark(ctx context.Context, m Mark) error
	// Resign gives up the rights that this machine has only because it was a voter.
	Resign(ctx context.Context) error
	// Proof returns a token with which this machine shows a cluster who it is.
	Proof() (string, error)
}

// Errors of a [Registry].
var (
	// ErrConflict is returned if another node has changed the record.
	ErrConflict = errors.New("another node has changed the cluster's record")
	// ErrUnknown is returned if the orchestrator no longer accepts this machine.
	ErrUnknown = errors.New("the orchestrator does not accept this machine")
	// ErrForeign is returned if the orchestrator's other machines have another log of the same epoch.
	ErrForeign = errors.New("the orchestrator's cluster works with another log")
)

// Record says which epoch is the current one, and how to join it.
type Record struct {
	Epoch   uint64 `json:"epoch"`
	Founder string `json:"founder"` // the node that has begun the epoch
	// Token names the epoch's certificate authority, and gives no rights. It is empty until the epoch has a leader.
	Token  string  `json:"token,omitempty"`
	Voters []Voter `json:"voters,omitempty"`
	// Revision is that of the log when Voters were written.
	Revision log.Revision `json:"revision,omitempty"`
	Claim    Claim        `json:"claim,omitzero"`
	// Reserved is the newest epoch that the voters may begin by themselves; see [Reserve].
	Reserved uint64 `json:"reserved,omitempty"`
	// Version changes with each Swap; empty: there is no record.
	Version string `json:"-"`
}

// Voter is a node that votes. A record of a release has only its address.
type Voter struct {
	Name    string `json:"name"`
	ID      string `json:"id"`
	Address string `json:"address"` // "HOST:PORT"
}

// Claim is a node's bid to begin the next epoch.
type Claim struct {
	Node     string       `json:"node"`
	Epoch    uint64       `json:"epoch"` // of its log
	MayVote  bool         `json:"may_vote"`
	Revision log.Revision `json:"revision"`
}

// Machine is what the orchestrator knows about a machine.
type Machine struct {
	Name      string
	Addresses []netip.Addr
	Mark      *Mark // nil: it has not said anything, as with a release
	Ran       bool  // varve has run there, of any version
	// ControlPlane says that the machine belongs to the orchestrator's control plane, or was selected to vote like it.
	ControlPlane bool
}

// Mark is what a machine says about itself. The zero value says that it has no log.
type Mark struct {
	ID        string `json:"id,omitempty"`        // its server id
	Authority string `json:"authority,omitempty"` // the pin of its certificate authority; each epoch has another one
	// Lost says that the voters that it knows can never have a quorum again.
	Lost bool `json:"lost,omitempty"`
	// Leaderless is set by a voter that has no leader.
	Leaderless bool `json:"leaderless,omitempty"`
	// Voters has the server ids of the voters that it knows, with spaces between them. Only the control plane sets it.
	Voters string `json:"voters,omitempty"`
	// Offer and Request are set only during a handover. Older releases ignore them, and replace them in their own mark.
	Offer   Offer   `json:"offer,omitzero"`
	Request Request `json:"request,omitzero"`
}

// hasLog reports whether a machine may have a log of any epoch.
func (m *Machine) hasLog() bool {
	if m.Mark == nil {
		return m.Ran
	}
	return m.Mark.ID != ""
}
