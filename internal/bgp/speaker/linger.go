package speaker

import (
	"context"
	"net/netip"
	"time"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// stay is a route of [speakerlink.Update.Linger]. It is not saved.
type stay struct {
	speakerlink.Attributes
	until time.Time
}

// apply applies the routes of an update. Unless that is whole, it returns the prefixes whose routes may have changed.
func (s *speaker) apply(u speakerlink.Update) map[netip.Prefix]bool {
	now, before := time.Now(), s.lingering
	s.lingering = map[speakerlink.Key]stay{}
	for _, l := range u.Linger {
		if a, ok := s.table.Get(l.Key); ok {
			s.lingering[l.Key] = stay{a, now.Add(l.For)}
		} else if old, ok := before[l.Key]; ok {
			s.lingering[l.Key] = stay{old.Attributes, now.Add(l.For)}
		}
	}
	changed := s.table.Apply(u)
	for k := range before {
		if _, stays := s.lingering[k]; !stays {
			changed[k.Prefix] = true
		}
	}
	return changed
}

// expire withdraws the lingering routes whose time is over, and runs again for the next. The caller holds p.mu.
func (p *process) expire(ctx context.Context) {
	if p.expiry != nil {
		p.expiry.Stop()
	}
	now, ended := time.Now(), map[netip.Prefix]bool{}
	var next time.Time
	for k, s := range p.speaker.lingering {
		if !s.until.After(now) {
			delete(p.speaker.lingering, k)
			ended[k.Prefix] = true
		} else if next.IsZero() || s.until.Before(next) {
			next = s.until
		}
	}
	if len(ended) > 0 {
		p.speaker.reconcile(ctx, ended, false, false)
	}
	if !next.IsZero() {
		p.expiry = time.AfterFunc(time.Until(next), func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			if !p.stopped {
				p.expire(ctx)
			}
		})
	}
}
