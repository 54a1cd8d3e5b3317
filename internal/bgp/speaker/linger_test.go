package speaker

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/internal/kit/speakerlink"
)

func TestLingeringRoutesGoWithoutAnAgent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := func(name byte) speakerlink.Key {
			return speakerlink.Key{Prefix: netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, 0, name}), 32)}
		}
		p, attributes := new(process), speakerlink.Attributes{Communities: "1:2"}
		update := func(u speakerlink.Update) map[netip.Prefix]bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			defer p.expire(t.Context())
			return p.speaker.apply(u)
		}
		want := func(after time.Duration, names string) {
			t.Helper()
			time.Sleep(after)
			synctest.Wait()
			p.mu.Lock()
			defer p.mu.Unlock()
			got := ""
			for _, name := range []byte("abcde") {
				if a, ok := p.speaker.shown(key(name)); ok {
					got += string(name)
					if a != attributes {
						t.Errorf("%c has the attributes %v", name, a)
					}
				}
			}
			if got != names {
				t.Fatalf("peers get %q, want %q", got, names)
			}
		}
		var routes []speakerlink.Route
		var linger []speakerlink.Linger
		for i, name := range []byte("abcde") {
			routes = append(routes, speakerlink.Route{Key: key(name), Attributes: attributes})
			linger = append(linger, speakerlink.Linger{Key: key(name), For: time.Duration(i+1) * time.Second})
		}
		update(speakerlink.Update{Announce: routes[:4]})
		update(speakerlink.Update{Whole: true, Linger: linger})
		want(0, "abcd")
		if saved := p.speaker.whole().Update; len(saved.Announce)+len(saved.Linger) > 0 {
			t.Errorf("the next speaker would start with %v", saved)
		}
		if changed := update(speakerlink.Update{Announce: routes[2:3], Linger: linger[:3]}); !changed[key('d').Prefix] {
			t.Errorf("d is not among the changes: %v", changed)
		}
		want(time.Second-1, "abc")
		want(1, "bc")
		want(time.Second, "c")
		want(time.Minute, "c")
	})
}
