package speaker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/osrg/gobgp/v4/api"

	"github.com/varve-net/varve/cluster/trust"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// agentSilence is how long the agent must be silent before the speaker asks the voters.
	agentSilence = 1500 * time.Millisecond
	// askEvery is the pause between two questions, and askLimit how long a voter may take.
	askEvery = 500 * time.Millisecond
	askLimit = 2 * time.Second
)

// past has what the speaker knows of the log.
type past struct {
	Beat speakerlink.Beat
	// Found is the newest answer, until the agent has come so far.
	Found speakerlink.Answer
}

// shown finds a route that a peer gets.
func (s *speaker) shown(k speakerlink.Key) (speakerlink.Attributes, bool) {
	if _, stale := slices.BinarySearchFunc(s.past.Found.Stale, k.Prefix, netip.Prefix.Compare); stale {
		return speakerlink.Attributes{}, false
	}
	if a, ok := s.table.Get(k); ok {
		return a, true
	}
	l, ok := s.lingering[k]
	return l.Attributes, ok
}

// beat implements [speakerlink.Client.Beat].
func (p *process) beat(ctx context.Context, b speakerlink.Beat) (bool, error) {
	known := &p.speaker.past
	if b.Revision == 0 {
		b.Revision = known.Beat.Revision
	}
	p.unsaved = p.unsaved || !slices.Equal(known.Beat.Voters, b.Voters)
	known.Beat, p.beatAt = b, time.Now()
	if b.Revision >= known.Found.Since { // the agent's routes follow from that revision, too
		p.withhold(ctx, speakerlink.Answer{})
	}
	return true, nil
}

// withhold withdraws the stale routes of an answer, and announces all others.
func (p *process) withhold(ctx context.Context, found speakerlink.Answer) {
	same := slices.Equal(found.Stale, p.speaker.past.Found.Stale)
	p.speaker.past.Found = found
	if same {
		return
	}
	p.Logger.Warn("the number of stale prefixes, which are withdrawn, has changed", "now", len(found.Stale), "reason", found.Reason)
	p.speaker.reconcile(ctx, nil, true, false)
	p.unsaved = true
}

// followVoters asks the voters for as long as the agent is silent or behind, until ctx ends.
func (p *process) followVoters(ctx context.Context) {
	voters := map[speakerlink.Voter]*http.Client{}
	hangUp := func() {
		for _, h := range voters {
			h.CloseIdleConnections()
		}
		clear(voters)
	}
	defer hangUp()
	failing := false
	for range timing.Every(ctx, askEvery) {
		p.mu.Lock()
		b := p.speaker.past.Beat
		due := len(b.Voters) > 0 && (b.Behind || time.Since(p.beatAt) > agentSilence)
		p.unsaved = p.unsaved || (due && len(voters) == 0) // for the revision
		q := speakerlink.Query{Node: b.Node, Pass: b.Pass, Revision: b.Revision, NoSession: due && !p.hasSession(ctx)}
		p.mu.Unlock()
		if !due {
			hangUp()
			continue
		}
		var asking sync.WaitGroup
		errs := make([]error, len(b.Voters))
		for i, v := range b.Voters {
			if voters[v] == nil {
				voters[v] = clientFor(v, b.Authority)
			}
			h := voters[v]
			asking.Go(func() { errs[i] = p.ask(ctx, h, q) })
		}
		asking.Wait()
		was := failing
		failing = !slices.Contains(errs, nil)
		if failing && !was && ctx.Err() == nil {
			p.Logger.Warn("neither the agent nor a voter says whether the routes are still right; they stay", "error", errors.Join(errs...))
		}
	}
}

// hasSession reports whether some session is established. The caller holds p.mu.
func (p *process) hasSession(ctx context.Context) (has bool) {
	for _, in := range p.speaker.instances {
		_ = in.server.ListPeer(ctx, &api.ListPeerRequest{}, func(peer *api.Peer) { // after an error, none is known
			has = has || peer.State.GetSessionState() == api.PeerState_SESSION_STATE_ESTABLISHED
		})
	}
	return has
}

func (p *process) ask(ctx context.Context, h *http.Client, q speakerlink.Query) error {
	limited, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	found, err := speakerlink.Ask(limited, h, q)
	if err != nil {
		return err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	switch known := p.speaker.past; {
	case p.stopped || found.Revision < known.Found.Revision || found.Revision <= known.Beat.Revision: // that voter is behind
	case found.Removed:
		p.Logger.Warn("the cluster has removed this node")
		p.end(errDismissed)
		return p.Folder.Unwant()
	default:
		slices.SortFunc(found.Stale, netip.Prefix.Compare)
		p.withhold(context.WithoutCancel(ctx), found)
	}
	return nil
}

// clientFor returns a client that talks only to one node of the cluster.
func clientFor(v speakerlink.Voter, authority []byte) *http.Client {
	dialer := &tls.Dialer{Config: &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{speakerlink.StaleProtocol},
		InsecureSkipVerify: true, //nolint:gosec // VerifyConnection checks the certificate, which has no host name
		VerifyConnection: func(s tls.ConnectionState) error {
			if err := trust.CheckNodeOf(s.PeerCertificates, authority); err != nil {
				return err
			}
			if id, err := trust.IDOf(s.PeerCertificates[0]); err != nil || id != v.ID {
				return errors.Join(fmt.Errorf("another node than %s answers at %s", v.ID, v.Address), err)
			}
			return nil
		},
	}}
	return &http.Client{Transport: &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		ctx, cancel := context.WithTimeout(ctx, askLimit)
		defer cancel()
		return dialer.DialContext(ctx, "tcp", v.Address)
	}}}
}
