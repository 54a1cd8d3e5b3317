package agent

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"path/filepath"
	"syscall"

	"github.com/varve-net/varve/cluster/member"
	"github.com/varve-net/varve/cluster/port"
	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/self"
	"github.com/varve-net/varve/internal/nodes"
	"github.com/varve-net/varve/log/raftlog"
)

// network has a node's connections to other nodes.
type network struct {
	credentials *trust.Credentials
	port        *port.Port // nil: no other node can reach this one
	guard       *nodes.TwinGuard
	peers       *member.Peers
	latest      raftlog.Latest // the log's state, for the parts that the log needs
}

// openNetwork opens the port for other nodes, and loads the credentials for connections to them.
func (m machine) openNetwork(ctx context.Context) (_ *network, err error) {
	n := new(network)
	if n.credentials, err = m.ownCredentials(); err != nil {
		return nil, err
	}
	n.guard = nodes.NewGuard(nodes.TwinConfig{Identity: m.id, StateDir: m.StateDir, Credentials: n.credentials, View: n.latest.View})
	if n.port, err = m.openPort(ctx, n.guard); err != nil {
		return nil, err
	}
	dial := func(context.Context, string, string, string) (*tls.Conn, error) {
		return nil, errors.New("this node has no port for others, see --cluster-address")
	}
	if n.port != nil {
		m.parts.OnClose(n.port.Close)
		dial = n.port.Dial
	}
	if n.peers, err = member.OpenPeers(m.StateDir, m.id.ServerID, dial, &n.latest); err != nil {
		return nil, err
	}
	m.parts.OnClose(func() error { n.peers.Close(); return nil })
	return n, nil
}

// openPort returns nil if the node runs without a port.
func (m machine) openPort(ctx context.Context, guard *nodes.TwinGuard) (*port.Port, error) {
	alone := member.Alone(m.StateDir, m.id.ServerID)
	if m.ClusterAddress == node.ClusterAddressOff {
		if !alone {
			return nil, fmt.Errorf("%w: cluster-address: is off, but this cluster has several nodes", ErrConfig)
		}
		return nil, nil
	}
	p, err := port.Listen(ctx, port.Config{
		Address: m.ClusterAddress, Credentials: guard.Credentials, Logger: m.Logger, Socket: m.listen, Guard: guard,
	})
	switch {
	case errors.Is(err, syscall.EADDRINUSE) && m.portOptional && alone:
		m.Logger.Warn("no other machine can join: another process uses the port; choose one with --cluster-address", "port", trust.Port)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("cluster-address: %w", err)
	}
	return p, nil
}

// ownCredentials returns this node's credentials. The first node of a cluster issues its own.
func (m machine) ownCredentials() (*trust.Credentials, error) {
	path := filepath.Join(m.StateDir, member.CredentialsFile)
	c, err := trust.Open(path)
	if !errors.Is(err, fs.ErrNotExist) {
		return c, err
	}
	if err := member.NewCluster(m.StateDir, m.id.ServerID, cmp.Or(m.finder().Advertised(), "localhost")); err != nil {
		return nil, err
	}
	return trust.Open(path)
}

// finderOf returns what chooses the addresses of a machine with this network.
func (n *network) finderOf(m machine) self.Finder {
	f := m.finder()
	f.Port, f.Voters = n.clusterPort(), n.peers.Voters
	return f
}

// clusterPort returns the number of this node's port for other nodes; 0: none.
func (n *network) clusterPort() uint16 {
	if n.port == nil {
		return 0
	}
	at, err := netip.ParseAddrPort(n.port.Addr().String())
	if err != nil {
		return 0
	}
	return at.Port()
}

// staysOpen lists what policies for nodes never block.
func (n agent) staysOpen() []string {
	all := []string{"the node's DHCP client", "pings between nodes", fmt.Sprintf("UDP port %d between nodes", n.TunnelPort)}
	if p := n.clusterPort(); p != 0 {
		all = append(all, fmt.Sprintf("TCP port %d for nodes, and for others while a token or certificate is valid", p))
	}
	return all
}
