package speaker

import (
	"context"
	"os"
	"strings"
	"time"

	"github.com/osrg/gobgp/v4/api"
	"github.com/osrg/gobgp/v4/pkg/apiutil"
	"github.com/osrg/gobgp/v4/pkg/packet/bgp"

	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/version"
)

// status asks GoBGP for the state of all sessions.
func (s *speaker) status(ctx context.Context) (speakerlink.Status, error) {
	out := speakerlink.Status{
		PID: os.Getpid(), Version: version.String(), Updated: s.updated, Digest: s.table.Digest(), Lingering: len(s.lingering),
	}
	for _, session := range s.sessions {
		state := speakerlink.SessionStatus{Session: session, State: speakerlink.NoSession}
		if err := s.failed[session.PeerID]; err != nil {
			state.Error = err.Error()
		} else if err := s.instances[session.Instance].describe(ctx, &state); err != nil {
			return out, err
		}
		out.Sessions = append(out.Sessions, state)
	}
	return out, nil
}

func (in *instance) describe(ctx context.Context, out *speakerlink.SessionStatus) error {
	if why, ok := in.ended.Load(out.Address); ok {
		out.Error, _ = why.(string)
	}
	return in.server.ListPeer(ctx, &api.ListPeerRequest{Address: out.Address.String(), EnableAdvertised: true}, func(p *api.Peer) {
		out.State, out.RemoteASN = word(p.State.GetSessionState().String(), "SESSION_STATE_"), p.State.GetPeerAsn()
		if out.State == speakerlink.Established {
			out.Since, out.AgreedHold = p.Timers.GetState().GetUptime().AsTime(), uint32(p.Timers.GetState().GetNegotiatedHoldTime())
		}
		if out.BFD != (speakerlink.BFD{}) {
			out.BFDState = "down" // GoBGP begins BFD when the session is established
			if state := p.State.GetBfdState().GetSessionState(); state != api.BfdSessionState_BFD_SESSION_STATE_UNSPECIFIED {
				out.BFDState = word(state.String(), "BFD_SESSION_STATE_")
			}
		}
		for _, f := range p.AfiSafis {
			count := &out.Count4
			if f.GetConfig().GetFamily().GetAfi() == api.Family_AFI_IP6 {
				count = &out.Count6
			}
			*count = speakerlink.Count{Advertised: f.GetState().GetAdvertised(), Received: f.GetState().GetReceived()}
		}
	})
}

// word returns the name of a value of an enum, without its prefix.
func word(value, prefix string) string { return strings.ToLower(strings.TrimPrefix(value, prefix)) }

// notePeer records why a session has ended.
func (in *instance) notePeer(e *apiutil.WatchEventMessage_PeerEvent, _ time.Time) {
	state := e.Peer.State
	switch state.DisconnectReason {
	case api.PeerState_DISCONNECT_REASON_UNSPECIFIED, api.PeerState_DISCONNECT_REASON_IDLE_TIMER_EXPIRED:
	case api.PeerState_DISCONNECT_REASON_DECONFIGURED:
		in.ended.Delete(state.NeighborAddress)
	default:
		in.ended.Store(state.NeighborAddress, state.DisconnectMessage)
	}
}

// sent returns the routes that GoBGP has for the peers whose session is established.
func (s *speaker) sent(ctx context.Context) (all []speakerlink.Key, err error) {
	status, err := s.status(ctx)
	if err != nil {
		return nil, err
	}
	for _, session := range status.Sessions {
		for family, count := range map[bgp.Family]speakerlink.Count{bgp.RF_IPv4_UC: session.Count4, bgp.RF_IPv6_UC: session.Count6} {
			if count.Advertised == 0 {
				continue
			}
			req := apiutil.ListPathRequest{TableType: api.TableType_TABLE_TYPE_ADJ_OUT, Name: session.Address.String(), Family: family}
			err := s.instances[session.Instance].server.ListPath(req, func(nlri bgp.NLRI, _ []*apiutil.Path) {
				if p, ok := nlri.(*bgp.IPAddrPrefix); ok {
					all = append(all, speakerlink.Key{PeerID: session.PeerID, Prefix: p.Prefix})
				}
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}
