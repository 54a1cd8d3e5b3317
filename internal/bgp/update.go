//go:build linux

package bgp

import (
	"context"
	"slices"

	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/internal/kit/speakerlink"
	"github.com/varve-net/varve/internal/x/timing"
)

// inTurn calls f when nobody else calls the speaker.
func (b *BGP) inTurn(ctx context.Context, f func() error) error {
	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// update sends the speaker all sessions, and the routes that have changed.
func (b *BGP) update(ctx context.Context) error {
	return b.inTurn(ctx, func() error {
		b.resolve(ctx)
		u, digest := b.nextUpdate(b.Serving() == nil)
		status, err := b.client.Update(ctx, u)
		if u.NothingNew {
			digest = status.Digest
		}
		b.mu.Lock()
		defer b.mu.Unlock()
		b.status, b.digest, b.err = status, digest, err
		if err == nil {
			b.ended = nil
			timing.Wake(b.beatDue)
		}
		if !status.Updated { // the call has failed, or a new process has answered
			b.whole = true
		}
		return err
	})
}

// resolve finds the addresses that depend on the host, if they may have changed.
func (b *BGP) resolve(ctx context.Context) {
	b.mu.Lock()
	self, peers, resolved := b.self, b.peers, b.resolved
	b.resolved = true
	b.mu.Unlock()
	if !resolved {
		sessions, unusable := resolve(ctx, self, peers)
		b.locked(func() { b.sessions, b.unusable = sessions, unusable })
	}
}

// nextUpdate takes the changes that the speaker lacks. It also returns the digest of all routes.
func (b *BGP) nextUpdate(serving bool) (speakerlink.Update, uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	u := speakerlink.Update{
		Sessions:   b.sessions,
		Passwords:  map[string]string{},
		Whole:      b.whole,
		NothingNew: b.ahead || !serving,
		Linger:     b.linger.list(),
	}
	for secret, p := range b.passwords {
		u.Passwords[secret] = p.text
	}
	if b.whole {
		u.Announce = b.table.Routes()
	} else {
		for k := range b.dirty {
			if a, ok := b.table.Get(k); ok {
				u.Announce = append(u.Announce, speakerlink.Route{Key: k, Attributes: a})
			} else {
				u.Withdraw = append(u.Withdraw, k)
			}
		}
	}
	b.whole, b.dirty = false, map[speakerlink.Key]bool{}
	if u.NothingNew {
		for _, r := range u.Announce {
			b.dirty[r.Key] = true
		}
	}
	return u, b.table.Digest()
}

// compare asks the speaker for its state. If that is not what the agent has sent, the next update has all routes.
func (b *BGP) compare(ctx context.Context) error {
	return b.inTurn(ctx, func() error {
		status, err := b.client.Status(ctx)
		b.mu.Lock()
		defer b.mu.Unlock()
		same := status.Digest == b.digest &&
			slices.EqualFunc(status.Sessions, b.status.Sessions, func(x, y speakerlink.SessionStatus) bool { return x.Session == y.Session })
		if status.Updated && !same && !b.whole {
			b.drifts = []datapath.Drift{
				{Kind: datapath.DriftBGP, Object: "speaker", What: "it had other sessions or routes than the agent had sent"},
			}
		}
		b.status, b.digest, b.err, b.whole = status, status.Digest, err, b.whole || !same || !status.Updated
		return err
	})
}
