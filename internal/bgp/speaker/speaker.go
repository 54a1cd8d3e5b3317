// Package speaker is the process that speaks BGP for a node, with GoBGP. It decides nothing: the agent sends it
// sessions and routes, and it keeps them up while no agent runs (ADR 89).
package speaker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// speaker has what the agent wants, and the servers that do it. It is not safe for concurrent use.
type speaker struct {
	logger *slog.Logger

	sessions  []speakerlink.Session
	passwords map[string]string
	table     speakerlink.Table
	lingering map[speakerlink.Key]stay
	updated   bool // see speakerlink.Status
	past      past

	instances map[string]*instance
	failed    map[speakerlink.PeerID]error // sessions that GoBGP does not have
}

// update applies an update, and reports whether it has changed something. restarted says that peers may still have
// the routes of an earlier process.
func (s *speaker) update(ctx context.Context, u speakerlink.Update, restarted bool) bool {
	passwords := map[string]string{}
	for _, session := range u.Sessions {
		for _, from := range []map[string]string{s.passwords, u.Passwords} {
			if password := from[session.Secret]; password != "" {
				passwords[session.Secret] = password
			}
		}
	}
	all := u.Whole || !slices.Equal(s.sessions, u.Sessions)
	same, digest := !all && maps.Equal(s.passwords, passwords), s.table.Digest()
	s.sessions, s.passwords = u.Sessions, passwords
	s.reconcile(ctx, s.apply(u), all, restarted)
	return !same || digest != s.table.Digest()
}

// reconcile makes GoBGP's state equal to the speaker's. It looks at the changed prefixes, or at all. What fails is
// noted in s.failed, and tried again by the next call.
func (s *speaker) reconcile(ctx context.Context, changed map[netip.Prefix]bool, all, restarted bool) {
	wanted := map[string][]speakerlink.Session{}
	for _, session := range s.sessions {
		wanted[session.Instance] = append(wanted[session.Instance], session)
	}
	for name, in := range s.instances {
		if len(wanted[name]) == 0 || wanted[name][0].Router != in.Router {
			s.stopInstance(name, false)
		}
	}
	before := s.failed
	s.failed = map[speakerlink.PeerID]error{}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		// Routes come before sessions, so that a peer gets the End-of-RIB only after all of them.
		in, err := s.prepareInstance(ctx, name, wanted[name], changed, all)
		for _, session := range wanted[name] {
			failure := err
			if err == nil {
				failure = in.openPeer(ctx, asPeer(session, s.passwords), restarted)
			}
			if failure == nil {
				continue
			}
			s.failed[session.PeerID] = failure
			if before[session.PeerID] == nil && !errors.Is(failure, errNoPassword) {
				s.logger.Error("a session cannot be set up; it is tried again", "peer", session.PeerID.String(), "error", failure)
			}
		}
	}
}

// prepareInstance returns a running instance that has its routes, and no session that is not wanted.
func (s *speaker) prepareInstance(
	ctx context.Context, name string, sessions []speakerlink.Session, changed map[netip.Prefix]bool, all bool,
) (in *instance, err error) {
	in = s.instances[name]
	if in == nil {
		in, err = startInstance(sessions[0].Router, s.logger.With("instance", name))
		if err != nil {
			return nil, fmt.Errorf("instance %s: %w", name, err)
		}
		s.instances[name], all = in, true
	}
	in.wanted = sessions
	if all {
		changed = map[netip.Prefix]bool{}
		for _, r := range s.table.Routes() {
			changed[r.Prefix] = true
		}
		for prefix := range in.paths {
			changed[prefix] = true
		}
	}
	if err := errors.Join(in.closePeers(ctx, s.passwords), in.announce(ctx, s.shown, changed, all)); err != nil {
		s.stopInstance(name, false) // it is unknown which routes it has
		return nil, fmt.Errorf("instance %s: %w", name, err)
	}
	return in, nil
}

func (s *speaker) stopInstance(name string, restart bool) {
	if err := s.instances[name].stop(restart); err != nil {
		s.logger.Error("an instance did not stop", "instance", name, "error", err)
	}
	delete(s.instances, name)
}
