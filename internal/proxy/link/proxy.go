package link

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/log/eventpb"
)

// ErrOtherNode says that the proxy belongs to another node or another cluster.
var ErrOtherNode = errors.New("the DNS proxy is of another node")

// Proxy has the calls from the agent to the proxy. Package dns implements it, and package internal/proxy carries
// the calls over the proxy's unix socket. It is safe for concurrent use.
type Proxy interface {
	// Status returns the proxy's state. It can be called at any time, and returns at once.
	Status(ctx context.Context) (Status, error)
	// LoadRules returns when the map `fqdn` agrees with the rules. Only then may the agent write rows to the
	// kernel that refer to new rules. It increases the generations of addresses that got rows. It does not read
	// the rules file, so it also works while the disk hangs or is full.
	LoadRules(ctx context.Context, r *Rules) error
	// Seed sends the open addresses in the log to a proxy whose Status says that it has lost its journal. An
	// expiry of 0 is unknown.
	Seed(ctx context.Context, known []*eventpb.DnsObserved) error
	// Changes returns the addresses that opened and closed after the answer with number after. It returns all
	// open addresses if after is 0, or is not the number of the last answer. It waits until there are
	// changes, and then for linger, to collect more. It returns nil if ctx ends.
	Changes(ctx context.Context, after uint64, linger time.Duration) (*Changes, error)
	// Repair corrects the map `fqdn`. It returns how many rows were wrong, and the first of them.
	Repair(ctx context.Context) (int, []Difference, error)
	// Verify compares like Repair, but changes nothing.
	Verify(ctx context.Context) (int, []Difference, error)
	// HandOver is called by the next proxy of the node. When it returns, the next proxy may use the journal,
	// the maps and the unix socket. The old proxy ends when it has answered its open questions.
	HandOver(ctx context.Context) error
	// Learn is called by the old proxy, after it has handed over. It returns when the addresses are open, so
	// that the answer can be sent.
	Learn(ctx context.Context, l Answer) error
}

// Answer has the addresses that an endpoint got in an answer.
type Answer struct {
	Endpoint   uint32 // id
	Name       []byte
	Chain      [][]byte // names that led from Name to the addresses
	Addresses  []netip.Addr
	TTLSeconds []uint32 // of each address
}

// Difference is a wrong row of the map `fqdn`.
type Difference struct {
	Endpoint   uint32
	Addr       netip.Addr
	Have, Want *abi.FQDNValue // nil: none
}

// Status describes the state of a proxy.
type Status struct {
	Cluster string
	Node    string
	PID     int
	Version string
	// Rules is the revision of the rules in force, 0 before there are any.
	Rules uint64
	// Last is the number of the newest record in the journal, 0 if it has none yet.
	Last uint64
	// Lost says that the journal was lost or damaged, and that the proxy waits for Seed.
	Lost bool
	// FollowsMaps says that the proxy opens the new maps after the agent has changed their size. Without it, the
	// agent changes no size.
	FollowsMaps bool
	// Err is why new answers are refused, for example a full disk; empty: they are not.
	Err string
	// Overuses are the endpoints that have used up a share within the last minute, sorted by name.
	Overuses []Overuse
}

// Overuse is an endpoint that has used up its share of names and addresses, or of the resource Of. Other
// endpoints are not affected.
type Overuse struct {
	Namespace, Name string
	Of              string // empty: names and addresses; otherwise only Refused is valid
	Addresses       int    // for all its names; a long name counts as several
	Limit           int    // above this number, addresses that expire first are closed
	Refused         uint64 // answers, since the proxy started
}

// Changes has the addresses that opened and closed for the endpoints of the node.
type Changes struct {
	// Last is the number for the next call.
	Last uint64
	// Whole says that these are all open addresses of all endpoints.
	Whole     bool
	Endpoints []Names
}

// Names has the changed names of an endpoint. For each name, Opened has all open addresses, and Closed those
// that opened and closed again since the last answer.
type Names struct {
	*eventpb.DnsNames
	// Whole says that these are all names with open addresses.
	Whole bool
}
