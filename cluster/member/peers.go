package member

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/index"
	"github.com/varve-net/varve/internal/x/durable"
	"github.com/varve-net/varve/internal/x/timing"
	"github.com/varve-net/varve/log"
	"github.com/varve-net/varve/log/raftlog"
)

// Peer is a node with its address.
type Peer struct {
	ID      string `json:"id"` // cluster.Identity.ServerID
	Name    string `json:"name"`
	Address string `json:"address"` // "HOST:PORT"
}

// Dial connects to a node for a protocol, as port.Port does.
type Dial func(ctx context.Context, address, protocol, id string) (*tls.Conn, error)

// Peers has the voters, and connects to them. Their addresses are also in a file, so that a node can reach
// them before it has the log. If none of them answers, the voters may have changed; then the log has the
// other nodes.
type Peers struct {
	self  string
	path  string
	dial  Dial
	state *raftlog.Latest

	calls     http.Client
	transport http.Transport

	saving sync.Mutex // held while the file is written; mu is not, so that connections do not wait for the disk
	saved  []Peer     // the voters in the file

	mu            sync.Mutex
	voters        []Peer
	moved         Peer   // the node that DialLog has last reached, if that was not at its recorded address
	leader        string // id of the leader, if it is known
	named         string // see NamedLeader
	namedAt       time.Time
	leaderAddress string        // see MovedLeader
	leaderChanged chan struct{} // closed when the leader changes; nil: nobody waits for it
}

// pingTimeout is how long a connection may be silent before it is checked with a ping.
const pingTimeout = 500 * time.Millisecond

// VotersFile is the name of the file with the voters' addresses, in a state directory.
const VotersFile = "voters.json"

// OpenPeers reads the list of voters in a state directory. self is the id of this node.
func OpenPeers(stateDir, self string, dial Dial, state *raftlog.Latest) (*Peers, error) {
	voters, err := ReadVoters(stateDir)
	if err != nil {
		return nil, err
	}
	peers := &Peers{self: self, path: filepath.Join(stateDir, VotersFile), dial: dial, state: state, voters: voters, saved: voters}
	// Requests use a server's id as the host name, because its address may change.
	peers.transport = http.Transport{
		ForceAttemptHTTP2: true,
		// Pings notice a dead node while calls wait for it.
		HTTP2: &http.HTTP2Config{SendPingTimeout: pingTimeout, PingTimeout: pingTimeout},
		DialTLSContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			id, _, err := net.SplitHostPort(addr)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, 2*pingTimeout)
			defer cancel()
			c, err := peers.connect(ctx, port.API, id)
			if err != nil {
				return nil, err
			}
			return c, nil
		},
	}
	peers.calls.Transport = &peers.transport
	return peers, nil
}

// Close closes unused connections. If the log last came from a voter at another address than the recorded one, Close
// stores that address. A log that differs from the voter's never gets the event with it.
func (p *Peers) Close() {
	p.transport.CloseIdleConnections()
	p.mu.Lock()
	moved := p.moved
	p.mu.Unlock()
	if moved.ID == "" {
		return
	}
	others := slices.DeleteFunc(p.Voters(), func(v Peer) bool { return v.ID == moved.ID })
	_ = p.Update(append(others, moved), "") // after an error or a kill, the leader calls this node again
}

// noteSource notes at which address DialLog has reached a node.
func (p *Peers) noteSource(v Peer, address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moved = Peer{}
	if address != v.Address {
		p.moved = Peer{ID: v.ID, Name: v.Name, Address: address}
	}
}

// connect connects to a voter for a protocol of package port.
func (p *Peers) connect(ctx context.Context, protocol, id string) (*tls.Conn, error) {
	peer, err := p.peer(id)
	if err != nil {
		return nil, err
	}
	return p.dial(ctx, peer.Address, protocol, id)
}

// DialLog connects to a voter for the stream of the log. It chooses the voters in turn, so that their
// followers are spread evenly.
func (p *Peers) DialLog(ctx context.Context) (net.Conn, error) {
	var errs []error
	all := p.all()
	voters := min(len(p.Voters()), len(all)) // the voters may have changed since the line before
	rand.Shuffle(voters, func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, v := range all {
		if v.ID == p.self {
			continue
		}
		c, err := p.dial(ctx, v.Address, port.Log, v.ID)
		if err == nil {
			p.noteSource(v, c.RemoteAddr().String())
			return c, nil
		}
		errs = append(errs, fmt.Errorf("node %s: %w", v.Name, err))
	}
	if len(errs) == 0 {
		return nil, errors.New("no other voter is known")
	}
	return nil, errors.Join(errs...)
}

// LogDialers returns a function like DialLog for each other voter, in random order.
func (p *Peers) LogDialers() (all []func(context.Context) (net.Conn, error)) {
	for _, v := range p.Voters() {
		if v.ID == p.self {
			continue
		}
		all = append(all, func(ctx context.Context) (net.Conn, error) {
			c, err := p.connect(ctx, port.Log, v.ID)
			if err != nil {
				return nil, fmt.Errorf("node %s: %w", v.Name, err)
			}
			return c, nil
		})
	}
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

var (
	mayVote   = index.Nodes(func(n *fsm.Node) bool { return !n.Worker })
	addressed = index.Nodes(func(n *fsm.Node) bool { return n.PeerAddress != "" })
)

// Others returns all other nodes that have an address, also those that never vote.
func (p *Peers) Others() (all []Peer) {
	view, open := p.state.View()
	if !open {
		return nil
	}
	for _, n := range addressed.In(view) {
		if n.ServerID != p.self {
			all = append(all, Peer{ID: n.ServerID, Name: n.Name, Address: n.PeerAddress})
		}
	}
	return all
}

// CountOthers returns the length of [Peers.Others], without reading the nodes.
func (p *Peers) CountOthers() int {
	view, open := p.state.View()
	if !open {
		return 0
	}
	if self, ok := view.NodeByServer(p.self); ok && self.PeerAddress != "" {
		return addressed.Len(view) - 1
	}
	return addressed.Len(view)
}

// HTTP returns a client for calls to other nodes. URLs have the node's id as the host: "https://ID/...".
func (p *Peers) HTTP() *http.Client { return &p.calls }

// Allow returns nil if a server may read the log, because it is a node of the cluster. Before the log is
// open, only the last known voters may.
func (p *Peers) Allow(id string) error {
	_, err := p.node(id)
	return err
}

// AllowVoter returns nil if this node may replicate the log with a server. Otherwise, a node that never votes
// could pretend to be the leader.
func (p *Peers) AllowVoter(id string) error {
	n, err := p.node(id)
	if err == nil && n.Worker {
		err = fmt.Errorf("node %s never votes", n.Name)
	}
	return err
}

func (p *Peers) node(id string) (*fsm.Node, error) {
	view, open := p.state.View()
	if !open {
		_, err := p.peer(id)
		return new(fsm.Node), err
	}
	if n, ok := view.NodeByServer(id); ok {
		return n, nil
	}
	return nil, fmt.Errorf("server %s: is not a node of this cluster", id)
}

// Voters returns the known voters, in no particular order.
func (p *Peers) Voters() []Peer {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.voters)
}

// Addresses returns the addresses of the voters, "HOST:PORT".
func (p *Peers) Addresses() (all []string) {
	for _, v := range p.Voters() {
		all = append(all, v.Address)
	}
	return all
}

// Leader returns the id of the leader, or "" if it is not known.
func (p *Peers) Leader() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leader
}

// peer returns a node by its id, from the list of voters or from the log.
func (p *Peers) peer(id string) (Peer, error) {
	for _, v := range p.all() {
		if v.ID == id {
			return v, nil
		}
	}
	view, open := p.state.View()
	if !open {
		return Peer{}, fmt.Errorf("server %s: is not a known voter", id)
	}
	if n, ok := view.NodeByServer(id); ok && n.PeerAddress != "" {
		return Peer{ID: n.ServerID, Name: n.Name, Address: n.PeerAddress}, nil
	}
	return Peer{}, fmt.Errorf("server %s: is not a reachable node of this cluster", id)
}

// all returns the voters, followed by other nodes that may vote. Addresses in the log have precedence over
// those in the file, because they are newer.
func (p *Peers) all() (all []Peer) {
	all = p.Voters()
	view, open := p.state.View()
	if !open {
		return all
	}
	for _, n := range mayVote.In(view) {
		if n.PeerAddress == "" {
			continue
		}
		node := Peer{ID: n.ServerID, Name: n.Name, Address: n.PeerAddress}
		if i := slices.IndexFunc(all, func(v Peer) bool { return v.ID == n.ServerID }); i >= 0 {
			all[i] = node
		} else {
			all = append(all, node)
		}
	}
	return all
}

// Update stores the voters and the leader that another node has just named. An empty leader means that it is
// not known.
func (p *Peers) Update(voters []Peer, leader string) error {
	if p.set(voters, leader); len(voters) == 0 {
		return nil
	}
	return p.save()
}

// save writes the voters to their file, if they have changed.
func (p *Peers) save() error {
	p.saving.Lock()
	defer p.saving.Unlock()
	voters := p.Voters()
	if slices.Equal(voters, p.saved) {
		return nil
	}
	if err := WriteVoters(p.path, voters); err != nil {
		return err
	}
	p.saved = voters
	return nil
}

// set is Update without the file.
func (p *Peers) set(voters []Peer, leader string) {
	slices.SortFunc(voters, func(a, b Peer) int { return strings.Compare(a.ID, b.ID) })
	p.mu.Lock()
	defer p.mu.Unlock()
	if leader != "" && leader != p.leader {
		p.leader = leader
		if p.leaderChanged != nil {
			close(p.leaderChanged)
			p.leaderChanged = nil
		}
	}
	if len(voters) > 0 {
		p.voters = voters
	}
}

// FollowLeader updates the leader from a voter's own log, until ctx ends. So forwarded events reach a new
// leader at once.
func (p *Peers) FollowLeader(ctx context.Context, l *raftlog.Log) {
	for {
		changed := l.LeaderChanged()
		leader, _ := l.Leader()
		_ = p.Update(nil, leader) // without voters, it writes no file and cannot fail
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// nextLeader returns a channel that is closed when the leader changes.
func (p *Peers) nextLeader() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.leaderChanged == nil {
		p.leaderChanged = make(chan struct{})
	}
	return p.leaderChanged
}

// ReadVoters reads [VotersFile], which may be missing.
func ReadVoters(stateDir string) (voters []Peer, err error) {
	path := filepath.Join(stateDir, VotersFile)
	b, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(b, &voters)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w; restore the file from a copy, or remove it on a voter", path, err)
	}
	return voters, nil
}

// Alone returns whether the list in a state directory has no server other than id.
func Alone(stateDir, id string) bool {
	voters, err := ReadVoters(stateDir)
	return err == nil && !slices.ContainsFunc(voters, func(v Peer) bool { return v.ID != id })
}

// WriteVoters replaces the [VotersFile] at a path.
func WriteVoters(path string, voters []Peer) error {
	return durable.Replace(path, 0o640, func(w io.Writer) error {
		e := json.NewEncoder(w)
		e.SetIndent("", "  ")
		return e.Encode(voters)
	})
}

// Node returns a client for the service between nodes.
func (p *Peers) Node(id string) varvev1connect.PeerServiceClient { return p.service(id) }

func (p *Peers) service(id string) varvev1connect.PeerServiceClient {
	return varvev1connect.NewPeerServiceClient(&p.calls, "https://"+id, connect.WithAcceptCompression("gzip", nil, nil))
}

// Cluster returns a client for another node's service for users.
func (p *Peers) Cluster(id string) varvev1connect.ClusterServiceClient {
	return varvev1connect.NewClusterServiceClient(&p.calls, "https://"+id, connect.WithAcceptCompression("gzip", nil, nil))
}

// Mesh returns a client for another node's service for users about other clusters.
func (p *Peers) Mesh(id string) varvev1connect.ClusterMeshServiceClient {
	return varvev1connect.NewClusterMeshServiceClient(&p.calls, "https://"+id, connect.WithAcceptCompression("gzip", nil, nil))
}

const (
	askPause    = 5 * time.Millisecond
	maxAskPause = 200 * time.Millisecond
)

// askLeader calls fn with the id of the leader. If that node is not the leader or cannot be reached, it tries
// others, until ctx ends. lost says that a call before the last one got no answer, and may have had an
// effect. The last call may have had an effect, too, unless the error wraps log.ErrNotLeader. The error is
// ErrRemoved if another node has seen that this node was removed.
func (p *Peers) askLeader(ctx context.Context, fn func(id string) error) (lost bool, err error) {
	answers := map[string]error{}
	backoff := timing.Backoff{First: askPause, Max: maxAskPause}
	for {
		pause := backoff.Next()
		named := p.nextLeader()
		for _, id := range p.candidates() {
			err := fn(id)
			if err == nil {
				p.learnLeader(id, id)
				return lost, nil
			}
			if seen, ok := detail[*varvev1.NotInLog](err); ok {
				if p.wasRemoved(log.Revision(seen.Revision)) {
					return lost, ErrRemoved
				}
				p.learnLeader(id, "") // the other node does not know yet that this node has joined
				answers[id] = err
				continue
			}
			if stalled, ok := detail[*varvev1.Stalled](err); ok {
				return lost, raftlog.StalledError{Detail: stalled.Reason}
			}
			leader, elsewhere := detail[*varvev1.Peer](err)
			p.learnLeader(id, leader.GetId())
			p.noteAddress(leader)
			if !elsewhere && connect.IsWireError(err) && connect.CodeOf(err) != connect.CodeUnavailable {
				return lost, err // this is the leader's answer
			}
			if lost = lost || !elsewhere; ctx.Err() == nil || answers[id] == nil {
				answers[id] = err
			}
		}
		select {
		case <-ctx.Done():
			if lost {
				return lost, fmt.Errorf("%w: %w", log.ErrUncertain, p.noLeader(answers))
			}
			return lost, fmt.Errorf("%w: %w", log.ErrNotLeader, p.noLeader(answers))
		case <-named:
		case <-time.After(pause):
		}
	}
}

// candidates returns the nodes to ask for the leader: the last known leader, or else all nodes that may vote.
func (p *Peers) candidates() (ids []string) {
	if leader := p.Leader(); leader != "" {
		return []string{leader}
	}
	for _, v := range p.all() {
		if v.ID != p.self {
			ids = append(ids, v.ID)
		}
	}
	return ids
}

// learnLeader stores the leader that the node from has named. If that node names none or does not answer, learnLeader
// forgets the known leader only if it is that node. Another node may have just named the new leader.
func (p *Peers) learnLeader(from, leader string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if leader != "" && leader != from {
		p.named, p.namedAt = leader, time.Now()
	}
	if leader != "" || p.leader == from {
		p.leader = leader
	}
}

// noteAddress stores the address that another node has named for the leader, if this node knows a different one.
func (p *Peers) noteAddress(leader *varvev1.Peer) {
	address := leader.GetAddress()
	if address == "" {
		return
	}
	if known, err := p.peer(leader.Id); err == nil && known.Address == address {
		address = ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leaderAddress = address
}

// MovedLeader returns the address that another node has last named for the leader, if this node knew a different one
// then; otherwise "".
func (p *Peers) MovedLeader() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leaderAddress
}

// NotLeader returns the error of a node that is not the leader. It has the leader's id, and its address, which the
// caller may not know yet. Each is empty if it is not known.
func NotLeader(leader, address string) error {
	err := connect.NewError(connect.CodeUnavailable, errors.New("this node is not the leader"))
	if d, derr := connect.NewErrorDetail(&varvev1.Peer{Id: leader, Address: address}); derr == nil {
		err.AddDetail(d)
	}
	return err
}

// detail returns the error detail of type T in an error from another node.
func detail[T proto.Message](err error) (found T, ok bool) {
	c, is := errors.AsType[*connect.Error](err)
	if !is {
		return found, false
	}
	for _, d := range c.Details() {
		if v, err := d.Value(); err == nil {
			if found, ok = v.(T); ok {
				return found, true
			}
		}
	}
	return found, false
}
