//go:build linux

package bgp

import (
	"context"
	"slices"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// beat tells the speaker how far the kernel is and whom to ask without an agent, each time that is due, until ctx ends.
func (b *BGP) beat(ctx context.Context) {
	for b.Contact != nil {
		select {
		case <-ctx.Done():
			return
		case <-b.beatDue:
		}
		beat := b.Contact()
		b.locked(func() {
			if len(b.dirty) == 0 && !b.whole {
				beat.Revision = uint64(b.inForce)
			}
		})
		limited, cancel := context.WithTimeout(ctx, callTimeout)
		_ = b.client.Beat(limited, beat) // the updates report a speaker that does not answer, and replace an old one
		cancel()
	}
}

// NoSession reports whether BGP selects the node, but no session is established.
func (b *BGP) NoSession() (none bool) {
	b.locked(func() {
		none = len(b.peers)+len(b.problems) > 0 &&
			!slices.ContainsFunc(b.status.Sessions, func(s speakerlink.SessionStatus) bool { return s.State == speakerlink.Established })
	})
	return none
}
