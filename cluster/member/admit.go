package member

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/eventpb"
)

const (
	// certificateLife is how long a node's certificate is valid. It is renewed after half of that time.
	certificateLife = 30 * 24 * time.Hour
	// DefaultTokenLife is how long a token for joining is valid by default.
	DefaultTokenLife = time.Hour
)

// Admitter admits machines that want to join the cluster.
type Admitter struct {
	Log       Log
	Authority *trust.Authority // nil: this node does not vote
	Clock     *Clock           // optional
	Cluster   string
	Node      string // name of this node
	// AwaitSilence returns whether a node is gone, so that another machine may get its name.
	AwaitSilence func(ctx context.Context, id string) (bool, error)
	// Review returns the node to which an orchestrator's token belongs, and whether it may vote; nil: there is no
	// orchestrator.
	Review func(ctx context.Context, token string) (node string, votes bool, err error)
	// Ranges asks the orchestrator for the ranges of a node; nil: it gives none.
	Ranges func(ctx context.Context, node string) ([]netip.Prefix, error)
	// Record reads a record of the log; optional.
	Record func(context.Context, log.Revision) (log.Record, error)
	Logger *slog.Logger

	files sync.Mutex // held while CredentialsFile or AuthorityFile changes
}

// Log has the methods of the log that this package needs.
type Log interface {
	log.Appender
	View() fsm.View
}

// JoinRequest is the request of a machine to join.
type JoinRequest struct {
	Token       string
	Node        string // the name that the machine wants
	PublicKey   []byte // the machine's id is a hash of it
	PeerAddress string
	Ranges      []string // from its configuration; for other address families it gets a range from the pool
	Version     string
	Zone        string
	Worker      bool
	Time        time.Time // by its clock
	Cluster     string    // the cluster's name that the machine expects, or empty
	NodeToken   string    // token of an orchestrator; Token then only identifies the authority
	// Servers, unless it is empty, has the ids of the only nodes to which [Join] sends the request.
	Servers []string
	// StateDir is where [Join] keeps [JoinSeedFile], so that the machine can ask again; empty: nowhere.
	StateDir string
	// ServerID is set by a node that wants to keep its place: it comes from an older epoch, or from a copy without keys.
	// Revision and Chain are the end of its log.
	ServerID string
	Revision log.Revision
	Chain    log.Hash
}

// errInvalidToken is the only answer for machines without a valid token.
var errInvalidToken = errors.New("the token is not known, was revoked or has expired; create another one with `varve token create`")

// ErrAskAgain says that the machine should ask again, because it is not decided yet whether it may join.
var ErrAskAgain = errors.New("ask again")

// Token returns the log's record of the token with which a machine wants to join.
func (g *Admitter) Token(line string) (*fsm.Credential, error) {
	token, err := trust.ParseToken(line)
	if err != nil {
		return nil, errInvalidToken
	}
	c, ok := g.Log.View().Credential(token.ID)
	if !ok || c.Kind != eventpb.CredentialKind_TOKEN || c.Role != eventpb.Role_ROLE_NODE ||
		!token.Matches(c.SecretHash[:]) || c.ExpiresNS != 0 && g.Clock.Cluster().UnixNano() > c.ExpiresNS {
		return nil, errInvalidToken
	}
	return c, nil
}

// NodeToken is Token for a machine with an orchestrator's token. The orchestrator says which node the machine is. Its
// answer is current, so it overrides older records of this name in the log.
func (g *Admitter) NodeToken(ctx context.Context, line, node string) (*fsm.Credential, error) {
	if g.Review == nil {
		return nil, errInvalidToken
	}
	is, votes, err := g.Review(ctx, line)
	if err != nil {
		return nil, err
	}
	if is != node {
		return nil, fmt.Errorf("node-name: the machine is node %q, not %q", is, node)
	}
	return &fsm.Credential{ID: "of-node-" + node, Kind: eventpb.CredentialKind_TOKEN, Role: eventpb.Role_ROLE_NODE, Revision: math.MaxInt64, Worker: !votes}, nil
}

// Admit makes a machine a node, and returns its certificate (DER). Only the leader admits machines, because
// other nodes may not know all tokens and names yet.
func (g *Admitter) Admit(ctx context.Context, a JoinRequest, token *fsm.Credential) ([]byte, error) {
	if err := trust.CheckClock(a.Time, time.Now()); err != nil {
		return nil, err
	}
	if a.Cluster != "" && a.Cluster != g.Cluster {
		return nil, fmt.Errorf("cluster-name: this cluster is %q, not %q; leave the name out, or join the other one", g.Cluster, a.Cluster)
	}
	if recorded.Log(g.Log.View()) {
		return nil, errors.New("join: this is a recorder, and no agent can join its log; let the agents start a cluster of their own")
	}
	id := trust.IDOfKey(a.PublicKey)
	if err := CheckUnused(token, a); err != nil {
		return nil, cmp.Or(g.checkNotRemoved(ctx, a.Node, id, token), err)
	}
	if _, ok := g.Log.View().NodeByServer(id); !ok { // if the log has it already, the machine's answer got lost, and it asks again
		if err := g.join(ctx, id, a, token); err != nil {
			return nil, err
		}
	}
	return g.IssueCertificate(id, a.PublicKey, a.PeerAddress)
}

// join appends the event that makes a machine a node.
func (g *Admitter) join(ctx context.Context, id string, a JoinRequest, token *fsm.Credential) error {
	host, _, err := net.SplitHostPort(a.PeerAddress)
	if err != nil {
		return fmt.Errorf("address of the node: %w", err)
	}
	if err := g.claimName(ctx, a.Node, id, token); err != nil {
		return err
	}
	if (a.Worker || token.Worker) && !g.hasGiven(ctx, a) {
		if err := g.checkInPools(a.Ranges); err != nil {
			return err
		}
	}
	if err := g.Use(ctx, token, a); err != nil {
		return err
	}
	joined := &eventpb.NodeJoined{
		Name: a.Node, ServerId: id, PeerAddress: a.PeerAddress, EndpointCidrs: a.Ranges, FromPools: true,
		Version: a.Version, Zone: a.Zone, Worker: a.Worker || token.Worker,
	}
	if addr, err := netip.ParseAddr(host); err == nil {
		joined.Addresses = [][]byte{addr.Unmap().AsSlice()}
	}
	e := &eventpb.Event{
		Actor:      &eventpb.Actor{Role: eventpb.Role_ROLE_NODE, Name: "token:" + token.ID},
		Origin:     &eventpb.Origin{Cluster: g.Cluster, Node: a.Node, ServerId: id},
		JournalSeq: 1,
		Payload:    &eventpb.Event_NodeJoined{NodeJoined: joined},
	}
	if n, ok := g.Log.View().Node(a.Node); ok {
		e.JournalSeq = n.JournalSeq + 1
	}
	r, err := log.AppendOne(ctx, g.Log, e)
	if err == nil {
		g.Logger.Info("a node has joined", "node", a.Node, "address", a.PeerAddress, "token", token.ID, "revision", r.Revision)
	}
	return err
}

// hasGiven reports whether the orchestrator has given a machine the ranges that it names.
func (g *Admitter) hasGiven(ctx context.Context, a JoinRequest) bool {
	if g.Ranges == nil || a.NodeToken == "" || len(a.Ranges) == 0 {
		return false
	}
	given, err := g.Ranges(ctx, a.Node)
	return err == nil && !slices.ContainsFunc(a.Ranges, func(text string) bool {
		r, err := netip.ParsePrefix(text)
		return err != nil || !slices.Contains(given, r)
	})
}

// checkInPools returns an error if a range is not in the cluster's pools. A node that never votes may not choose
// other ranges, because all nodes would send it the packets for these addresses.
func (g *Admitter) checkInPools(ranges []string) error {
	settings := g.Log.View().Settings()
	for _, text := range ranges {
		r, err := netip.ParsePrefix(text)
		if err != nil {
			return fmt.Errorf("endpoint range: %w", err)
		}
		if !slices.ContainsFunc([]fsm.Pool{settings.IPv4Pool, settings.IPv6Pool}, func(p fsm.Pool) bool {
			return p.CIDR.IsValid() && p.CIDR.Bits() <= r.Bits() && p.CIDR.Contains(r.Addr())
		}) {
			return fmt.Errorf("endpoint range %s: is not in the cluster's pools %s and %s; a node that never votes must use a range from a pool: leave out --ipv4-range and --ipv6-range",
				r, settings.IPv4Pool.CIDR, settings.IPv6Pool.CIDR)
		}
	}
	return nil
}

// claimName returns nil if a machine may use a name. If another machine had the name, it must have been silent for
// a while, or must have been removed. The token must be newer than the last record of the name. So a removed
// node cannot come back with its old token.
func (g *Admitter) claimName(ctx context.Context, name, id string, token *fsm.Credential) error {
	view := g.Log.View()
	n, ok := view.Node(name)
	if !ok || n.Left {
		return g.checkNotRemoved(ctx, name, id, token)
	}
	gone := false
	if token.Revision > n.Revision {
		var err error
		if gone, err = g.AwaitSilence(ctx, n.ServerID); err != nil {
			return err
		}
	}
	if !gone {
		return fmt.Errorf("node-name: another machine, at %s, is node %q; choose another name, or first remove that node with `varve node remove %s`", n.PeerAddress, name, name)
	}
	left := &eventpb.Event{RequestId: replacedBy(id), Payload: &eventpb.Event_NodeLeft{NodeLeft: &eventpb.NodeLeft{Name: name}}}
	stream, err := log.StreamOf(left)
	if err != nil {
		return err
	}
	known := uint64(view.StreamRevision(stream)) // the append fails if another machine gets the name meanwhile
	left.ExpectedRevision = &known
	return g.append(ctx, &eventpb.Actor{Role: eventpb.Role_ROLE_ADMIN, Name: "token:" + token.ID}, left)
}

// checkNotRemoved returns an error if the node with a name was removed after a token was made.
func (g *Admitter) checkNotRemoved(ctx context.Context, name, id string, token *fsm.Credential) error {
	n, ok := g.Log.View().Node(name)
	removedSince := ok && n.Left && token.Revision < n.Revision
	if removedSince && !g.wasReplacedBy(ctx, n, id) {
		return fmt.Errorf("node-name: node %q was removed after this token was made; if the machine is to come back, create another one with `varve token create`", name)
	}
	return nil
}

// IssueCertificate issues a node's certificate. The error is ErrAskAgain if this voter lacks the key of a new CA.
func (g *Admitter) IssueCertificate(id string, publicKey []byte, address string) ([]byte, error) {
	return g.issue(id, publicKey, address, nil)
}

// Renew is like IssueCertificate, and adds some names. A node that may vote can get the CA's key anyway, so it is believed.
func (g *Admitter) Renew(n *fsm.Node, publicKey []byte, names []string) ([]byte, error) {
	if n.Worker {
		names = nil
	}
	return g.issue(n.ServerID, publicKey, n.PeerAddress, names)
}

func (g *Admitter) issue(id string, publicKey []byte, address string, names []string) ([]byte, error) {
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return nil, fmt.Errorf("address of server %s: %w", id, err)
	}
	if err := g.CanIssue(); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrAskAgain, err)
	}
	return g.Authority.Issue(publicKey, id, append([]string{host}, names...), certificateLife)
}

// NewCluster writes the credentials of a new cluster's first node to a file. If there is no certificate
// authority yet, it makes one.
func NewCluster(stateDir, id, host string) error {
	a, err := loadOrCreateAuthority(stateDir)
	if err != nil {
		return err
	}
	return issueOwn(stateDir, a, id, host)
}

func loadOrCreateAuthority(stateDir string) (*trust.Authority, error) {
	path := filepath.Join(stateDir, AuthorityFile)
	a, err := trust.Load(path)
	if errors.Is(err, fs.ErrNotExist) {
		if a, err = trust.NewAuthority(); err == nil {
			err = a.Save(path)
		}
	}
	return a, err
}

// issueOwn writes new credentials for a voter.
func issueOwn(stateDir string, a *trust.Authority, id, host string) error {
	key, err := trust.NewKey()
	if err != nil {
		return err
	}
	certificate, err := a.Issue(key.Public(), id, []string{host}, certificateLife)
	if err != nil {
		return err
	}
	bundle, err := key.Bundle(certificate, a.Certificates())
	if err != nil {
		return err
	}
	return trust.Save(filepath.Join(stateDir, CredentialsFile), bundle)
}

// CreateToken makes a token for joining that is valid for lifetime. Unless it is for workers, it works once.
func (g *Admitter) CreateToken(ctx context.Context, actor *eventpb.Actor, lifetime time.Duration, worker bool) (trust.Token, time.Time, error) {
	if lifetime == 0 {
		lifetime = DefaultTokenLife
	}
	token, expires := g.Authority.NewToken(), g.Clock.Cluster().Add(lifetime)
	err := g.append(ctx, actor, &eventpb.Event{Payload: &eventpb.Event_CredentialIssued{CredentialIssued: &eventpb.CredentialIssued{
		Id: token.ID, Kind: eventpb.CredentialKind_TOKEN, Role: eventpb.Role_ROLE_NODE, SecretHash: token.SecretHash(), ExpiresUnixNs: expires.UnixNano(), Worker: worker,
	}}})
	return token, expires, err
}

func (g *Admitter) append(ctx context.Context, actor *eventpb.Actor, e *eventpb.Event) error {
	e.Actor, e.Origin = actor, &eventpb.Origin{Cluster: g.Cluster, Node: g.Node}
	_, err := log.AppendOne(ctx, g.Log, e)
	return err
}
