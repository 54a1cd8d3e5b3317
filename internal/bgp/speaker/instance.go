package speaker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"sync"

	"github.com/osrg/gobgp/v4/api"
	"github.com/osrg/gobgp/v4/pkg/apiutil"
	"github.com/osrg/gobgp/v4/pkg/packet/bgp"
	"github.com/osrg/gobgp/v4/pkg/server"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

const (
	// deferralSeconds is how long a speaker that has restarted holds back its routes at most, while it waits for the
	// End-of-RIB of all peers (RFC 4724, section 4.1). It has no use for their routes, but GoBGP sets the bits for a
	// restart only during that time. Meanwhile the routers use the routes that they have kept.
	deferralSeconds = 20
	// networkControl is the traffic class of routing protocols, DSCP CS6.
	networkControl = 0xc0
)

// errNoPassword is usual for a moment, since the agent reads passwords in the background.
var errNoPassword = errors.New("its password is missing")

// instance is one server of GoBGP.
type instance struct {
	speakerlink.Router
	server *server.BgpServer
	cancel context.CancelFunc

	wanted    []speakerlink.Session
	peers     map[speakerlink.PeerID]peer // those that GoBGP has
	histories map[speakerlink.PeerID]*history

	marks    map[class]uint32
	lastMark uint32
	paths    map[netip.Prefix][]uint32 // the marks of each path that GoBGP has

	ended sync.Map // why the last session with an address has ended
}

// peer has all that needs a new session if it changes.
type peer struct {
	speakerlink.Session
	password string
}

func startInstance(r speakerlink.Router, logger *slog.Logger) (*instance, error) {
	ctx, cancel := context.WithCancel(context.Background())
	in := &instance{
		Router: r, server: server.NewBgpServer(server.LoggerOption(logger, new(slog.LevelVar))), cancel: cancel,
		peers: map[speakerlink.PeerID]peer{}, histories: map[speakerlink.PeerID]*history{},
		marks: map[class]uint32{}, paths: map[netip.Prefix][]uint32{},
	}
	go in.server.Serve()
	global := &api.Global{Asn: r.LocalASN, RouterId: r.RouterID.String(), ListenPort: int32(r.ListenPort)}
	if r.ListenPort == 0 {
		global.ListenPort = -1
	}
	err := in.server.StartBgp(ctx, &api.StartBgpRequest{Global: global})
	if err == nil {
		err = errors.Join(in.setPolicies(ctx), in.assignPolicies(ctx),
			in.server.WatchEvent(ctx, server.WatchEventMessageCallbacks{OnPeerUpdate: in.notePeer}, server.WatchPeer()))
	}
	if err != nil {
		return nil, errors.Join(err, in.stop(false))
	}
	return in, nil
}

// stop closes all sessions. For a restart, peers with graceful restart get no Cease, so that they keep the routes.
func (in *instance) stop(restart bool) error {
	defer in.cancel()
	if restart {
		return in.server.StopBgp(context.Background(), &api.StopBgpRequest{AllowGracefulRestart: true})
	}
	in.server.Stop() // only this also ends BFD's goroutine. It logs its errors
	return nil
}

func asPeer(s speakerlink.Session, passwords map[string]string) peer {
	s.NextHop4, s.NextHop6 = netip.Addr{}, netip.Addr{} // they belong to the routes
	return peer{s, passwords[s.Secret]}
}

// closePeers closes the sessions that are not wanted as they are.
func (in *instance) closePeers(ctx context.Context, passwords map[string]string) error {
	for _, p := range in.peers {
		if slices.ContainsFunc(in.wanted, func(s speakerlink.Session) bool { return asPeer(s, passwords) == p }) {
			continue
		}
		if err := in.closePeer(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

func (in *instance) closePeer(ctx context.Context, p peer) error {
	if err := in.server.DeletePeer(ctx, &api.DeletePeerRequest{Address: p.Address.String()}); err != nil {
		return fmt.Errorf("peer %s: %w", p.PeerID, err)
	}
	delete(in.peers, p.PeerID)
	delete(in.histories, p.PeerID)
	return nil
}

// openPeer adds a session, unless GoBGP has it.
func (in *instance) openPeer(ctx context.Context, p peer, restarted bool) error {
	if _, has := in.peers[p.PeerID]; has {
		return nil
	}
	if p.Secret != "" && p.password == "" {
		return errNoPassword
	}
	if err := in.server.AddPeer(ctx, &api.AddPeerRequest{Peer: p.settings(restarted)}); err != nil {
		return err
	}
	in.peers[p.PeerID], in.histories[p.PeerID] = p, new(history)
	return nil
}

func (p peer) settings(restarted bool) *api.Peer {
	graceful := p.RestartSeconds > 0
	out := &api.Peer{
		Conf: &api.PeerConf{NeighborAddress: p.Address.String(), PeerAsn: p.ASN, AuthPassword: p.password},
		Timers: &api.Timers{Config: &api.TimersConfig{
			HoldTime: uint64(p.HoldSeconds), KeepaliveInterval: uint64(p.KeepaliveSeconds),
			ConnectRetry:           uint64(min(p.ConnectRetrySeconds, connectRetrySeconds)),
			IdleHoldTimeAfterReset: uint64(min(p.ConnectRetrySeconds, refusedSeconds)),
		}},
		Transport:    &api.Transport{RemotePort: p.Port, LocalPort: p.LocalPort, IpTos: networkControl},
		EbgpMultihop: &api.EbgpMultihop{Enabled: p.Multihop > 1 && p.ASN != p.LocalASN, MultihopTtl: p.Multihop},
	}
	if p.LocalAddress.IsValid() {
		out.Transport.LocalAddress = p.LocalAddress.String()
	}
	if graceful {
		// Without the flag of RFC 8538, each Cease makes the peer drop the routes.
		out.GracefulRestart = &api.GracefulRestart{
			Enabled:         true,
			RestartTime:     p.RestartSeconds,
			DeferralTime:    deferralSeconds,
			LocalRestarting: restarted,
		}
	}
	if b := p.BFD; b != (speakerlink.BFD{}) {
		out.Bfd = &api.BfdPeerConfig{
			Enabled:                  true,
			DesiredMinimumTxInterval: 1000 * b.TransmitMS,
			RequiredMinimumReceive:   1000 * b.ReceiveMS,
			DetectionMultiplier:      b.Multiplier,
		}
	}
	for _, f := range p.families() {
		out.AfiSafis = append(out.AfiSafis, &api.AfiSafi{
			Config:            &api.AfiSafiConfig{Enabled: true, Family: apiutil.ToApiFamily(f.Afi(), f.Safi())},
			MpGracefulRestart: &api.MpGracefulRestart{Config: &api.MpGracefulRestartConfig{Enabled: graceful}},
		})
	}
	return out
}

func (p peer) families() (all []bgp.Family) {
	if p.IPv4 {
		all = append(all, bgp.RF_IPv4_UC)
	}
	if p.IPv6 {
		all = append(all, bgp.RF_IPv6_UC)
	}
	return all
}
