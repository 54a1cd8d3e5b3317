package nodes

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/varve-net/varve/cluster"
	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// instancePrefix begins the ALPN name with the caller's instance. No server chooses it, and older releases ignore it.
	instancePrefix = "varve-instance/"
	// logPoll is how often a waiting connection checks whether the log is open.
	logPoll = 20 * time.Millisecond
)

// TwinConfig describes a node.
type TwinConfig struct {
	cluster.Identity
	StateDir    string
	Credentials *trust.Credentials
	// View returns the log's state, and false until the log is open.
	View func() (fsm.View, bool)
}

// TwinGuard is for [port.ListenGuarded]. Of all machines with the id of one node, it admits the one at the recorded address.
// It admits another one only if the node does not answer there. It is safe for concurrent use.
type TwinGuard struct {
	TwinConfig
	memory *memory
	began  time.Time
	voters []member.Peer // the other voters at the start

	admissions sync.Map // an *admission for each node, by server id

	duplicates twinCalls // machines with the id of this node
	strangers  twinCalls // nodes of another cluster that call this node by its name
	namesakes  twinCalls // nodes of other clusters that answer in place of ours
}

// NewGuard returns the Guard for a port that opens now.
func NewGuard(c TwinConfig) *TwinGuard {
	m := memoryOf(c.StateDir, c.Identity)
	return &TwinGuard{TwinConfig: c, memory: m, began: time.Now(), voters: storedVoters(c.StateDir)}
}

// Introduce adds to the configuration of a connection who calls, and whom. id may be empty.
func (g *TwinGuard) Introduce(config *tls.Config, id, address string) {
	config.NextProtos = append(config.NextProtos, instancePrefix+g.memory.instance)
	if callee, ok := g.node(id); ok {
		g.callByName(config, callee, address)
	}
}

// Choose returns the protocol of a connection that is only for the Guard, or "". The caller is not authenticated.
func (g *TwinGuard) Choose(hello *tls.ClientHelloInfo) string {
	if name := g.answerStranger(hello); name != "" {
		return name
	}
	if slices.Contains(hello.SupportedProtos, protocol) {
		return protocol
	}
	return ""
}

// Admit reports whether the port may use a connection of an authenticated peer. offered are the peer's ALPN names.
// replaces says that another machine has acted as that peer until now. Admit answers queries itself.
func (g *TwinGuard) Admit(ctx context.Context, c *tls.Conn, id string, offered []string) (ok, replaces bool) {
	from := twinHostOf(c.RemoteAddr().String())
	if c.ConnectionState().NegotiatedProtocol == protocol {
		g.serve(ctx, c, id, from)
		return false, false
	}
	instance := withPrefix(offered, instancePrefix)
	if instance == "" { // a client, or a node of an older release
		return true, false
	}
	node, known := g.awaitNode(ctx, id)
	if !known { // the protocol's server refuses it, and says why
		return true, false
	}
	v, _ := g.admissions.LoadOrStore(id, new(twinAdmission))
	a, _ := v.(*twinAdmission)
	return a.admit(caller{instance: instance, from: from, recorded: node.Address}, func() occupant {
		r, err := call(ctx, clientConfig(g.Credentials, id), node.Address, query{}, probeTimeout)
		return occupantOf(r, err, instance)
	})
}

// serve answers one query. After an error the caller gets no response.
func (g *TwinGuard) serve(ctx context.Context, c *tls.Conn, id string, from netip.Addr) {
	var q query
	if c.SetDeadline(time.Now().Add(relayTimeout)) == nil && receive(c, &q) == nil {
		_ = json.NewEncoder(c).Encode(g.respond(ctx, q, id, from)) // fails only if the caller has gone
	}
}

func (g *TwinGuard) respond(ctx context.Context, q query, id string, from netip.Addr) response {
	r := response{Instance: g.memory.instance, Uptime: time.Since(g.began)}
	view, open := g.View()
	if !open || q.Instance == "" || q.Instance == r.Instance {
		return r
	}
	node, isNode := view.NodeByServer(id)
	switch {
	case !isNode:
	case id == g.ServerID:
		g.duplicates.add(from.String(), time.Now())
	case q.From.IsValid():
		g.duplicates.add(q.From.WithZone("").String(), time.Now())
	default:
		r.Epoch = view.Recovery().Epoch
		r.Revision = node.Revision
		if twinHostOf(node.PeerAddress) == from {
			break
		}
		q.From = from
		there, err := call(ctx, clientConfig(g.Credentials, id), node.PeerAddress, q, probeTimeout)
		if occupantOf(there, err, q.Instance) == otherAgent {
			r.Duplicate = node.PeerAddress
		}
	}
	return r
}

// node returns a node with its recorded address. Until the log is open, it knows only the voters.
func (g *TwinGuard) node(id string) (member.Peer, bool) {
	if view, open := g.View(); open {
		n, ok := view.NodeByServer(id)
		if !ok {
			return member.Peer{}, false
		}
		return member.Peer{ID: id, Name: n.Name, Address: n.PeerAddress}, true
	}
	for _, v := range g.voters {
		if v.ID == id {
			return v, true
		}
	}
	return member.Peer{}, false
}

// awaitNode is node, but waits for the log if necessary. Until that is open, only voters get answers anyway.
func (g *TwinGuard) awaitNode(ctx context.Context, id string) (member.Peer, bool) {
	for {
		_, open := g.View()
		node, known := g.node(id)
		if known || open || !timing.Sleep(ctx, logPoll) {
			return node, known
		}
	}
}

// withPrefix returns the rest of the first name with a prefix, or "".
func withPrefix(names []string, prefix string) string {
	for _, name := range names {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			return rest
		}
	}
	return ""
}
