//go:build linux

package bgp

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// CheckName is the name of the line in `varve status`.
const CheckName = "bgp"

// Checks implements [component.Checker].
func (b *BGP) Checks() []component.Check { return []component.Check{{Name: CheckName, Run: b.check}} }

// check returns no message for a node without BGP.
func (b *BGP) check(ctx context.Context) (string, error) {
	r := b.Peers(ctx)
	if len(r.Problems) > 0 {
		return "", errors.New(strings.Join(r.Problems, "; "))
	}
	if len(r.Peers) == 0 {
		return "", nil
	}
	var routes uint64
	for _, p := range r.Peers {
		for _, f := range p.Families {
			routes += f.Advertised
		}
	}
	text := fmt.Sprintf("sessions: %d, all established; routes sent: %d", len(r.Peers), routes)
	b.locked(func() {
		if b.ranges && b.Masquerades {
			text += "; containers are reached at their own addresses, but their own connections are masqueraded"
		}
		if b.guarded {
			text += "; policies for this node must allow them, or they cannot be opened again"
		}
	})
	return text, nil
}

// Peers returns the sessions, and all that is wrong with them.
func (b *BGP) Peers(ctx context.Context) *varvev1.ListBGPPeersResponse {
	var status speakerlink.Status
	var err error
	if b.hasPeers() {
		status, err = b.client.Status(ctx)
	}
	notServing := b.Serving()
	b.mu.Lock()
	defer b.mu.Unlock()
	out := &varvev1.ListBGPPeersResponse{Node: b.Node, Problems: slices.Concat(b.problems, b.unusable), SpeakerPid: int32(status.PID)}
	problem := func(format string, args ...any) { out.Problems = append(out.Problems, fmt.Sprintf(format, args...)) }
	switch {
	case err != nil && b.External:
		problem("the speaker does not answer: %v; look at the units varve-bgp.path and varve-bgp.service, or at the container bgp",
			cmp.Or(b.ended, err))
	case err != nil:
		problem("the speaker does not answer: %v", cmp.Or(b.ended, err))
	case notServing != nil && len(b.peers) > 0:
		problem("no new route is announced: %v", notServing)
	}
	for _, secret := range slices.Sorted(maps.Keys(b.passwords)) {
		if err := b.passwords[secret].err; err != nil {
			problem("password %s: %v; sessions that have one keep it", secret, err)
		}
	}
	for _, s := range b.states(status) {
		out.Peers = append(out.Peers, sessionPB(s))
		if why := b.trouble(s); why != "" && err == nil {
			problem("peer %s (%s) %s", s.PeerID, s.Address, why)
		}
	}
	return out
}

// states returns the state of each peer of the plan.
func (b *BGP) states(status speakerlink.Status) (all []speakerlink.SessionStatus) {
	for _, p := range b.peers {
		s := speakerlink.SessionStatus{Session: p.Session, State: speakerlink.NoSession}
		if i := slices.IndexFunc(status.Sessions, func(s speakerlink.SessionStatus) bool { return s.PeerID == p.PeerID }); i >= 0 {
			s = status.Sessions[i]
		}
		all = append(all, s)
	}
	return all
}

// trouble says what is wrong with a session, or returns "".
func (b *BGP) trouble(s speakerlink.SessionStatus) string {
	var why string
	switch {
	case s.State == speakerlink.NoSession && s.Error == "" && len(b.unusable) > 0:
		return "" // said already
	case s.State == speakerlink.NoSession:
		return "has no session: " + cmp.Or(s.Error, "the speaker is starting")
	case s.State != speakerlink.Established:
		why = "is " + s.State + ", not established"
		if s.Error != "" {
			why += ", after: " + s.Error
		}
		why += "; compare addresses, ASNs and password with the router's"
	case s.BFDState != "" && s.BFDState != "up":
		why = "has BFD " + s.BFDState + "; switch it on at the router"
	case s.IPv6 && s.Address.Is4() && !s.NextHop6.IsValid() && b.hasIPv6Route(s.PeerID):
		return "gets no IPv6 routes, since the node has no IPv6 address as their next hop; give it one"
	default:
		return ""
	}
	if b.guarded {
		why += fmt.Sprintf(", and let the policies for this node allow TCP port %d, and for BFD UDP port 3784", s.Port)
	}
	return why
}

func (b *BGP) hasIPv6Route(id speakerlink.PeerID) bool {
	return slices.ContainsFunc(b.table.Routes(), func(r speakerlink.Route) bool { return r.PeerID == id && r.Prefix.Addr().Is6() })
}

func sessionPB(s speakerlink.SessionStatus) *varvev1.BGPSession {
	pb := &varvev1.BGPSession{
		Instance:        s.Instance,
		Name:            s.Peer,
		LocalAsn:        s.LocalASN,
		RouterId:        s.RouterID.String(),
		Port:            s.Port,
		Asn:             cmp.Or(s.ASN, s.RemoteASN),
		State:           s.State,
		Bfd:             s.BFDState,
		GracefulRestart: s.RestartSeconds > 0,
		Password:        s.Secret != "",
		HoldSeconds:     s.AgreedHold,
		LastError:       s.Error,
	}
	if s.Address.IsValid() {
		pb.Address = s.Address.String()
	}
	if !s.Since.IsZero() {
		pb.EstablishedUnixNs = s.Since.UnixNano()
	}
	if s.IPv4 {
		pb.Families = append(pb.Families, &varvev1.BGPSessionFamily{Family: "ipv4", Advertised: s.Count4.Advertised, Received: s.Count4.Received})
	}
	if s.IPv6 {
		pb.Families = append(pb.Families, &varvev1.BGPSessionFamily{Family: "ipv6", Advertised: s.Count6.Advertised, Received: s.Count6.Received})
	}
	return pb
}

// MarkSent asks the speaker which of the node's routes it has sent.
func (b *BGP) MarkSent(ctx context.Context, routes []*varvev1.BGPRoute) error {
	keys, err := b.client.Sent(ctx)
	if err != nil {
		return fmt.Errorf("the speaker does not answer: %w; see `varve bgp peers`", err)
	}
	sent := map[[3]string]bool{}
	for _, k := range keys {
		sent[[3]string{k.Instance, k.Peer, k.Prefix.String()}] = true
	}
	for _, r := range routes {
		r.Sent = new(sent[[3]string{r.Instance, r.Peer, r.Prefix}])
	}
	return nil
}
