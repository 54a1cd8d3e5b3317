package probe

import (
	"testing"
	"time"
)

func TestPeerFailsOnlyAfterManyLostRounds(t *testing.T) {
	rounds := map[rune]Round{'+': {Small: true, Large: true}, 's': {Small: true, Machine: true}, 'm': {Machine: true}, '-': {},
		't': {Small: true, Large: true, TunnelLost: true}, 'c': {Small: true, Large: true, TCPLost: true},
		'v': {Small: true, Large: true, TunnelTCPLost: true}}
	for _, c := range []struct {
		name, rounds string
		pause        time.Duration
		want         Fault
	}{
		{"not probed", "", 0, None},
		{"three lost", "+---", time.Minute, None},
		{"many lost in a short time", "+--------", time.Second, None},
		{"some answers", "+---+---+---", 4 * time.Second, None},
		{"dead", "+----", 4 * time.Second, Silent},
		{"a new node starts", "mmmmm", 4 * time.Second, None},
		{"a new node is blocked", "mmmmmm", 4 * time.Second, Blocked},
		{"tunnel", "+-mmm", 4 * time.Second, Blocked},
		{"tunnel of a native node", "+tttt", 4 * time.Second, NoTunnel},
		{"only TCP", "+cccc", 4 * time.Second, NoTCP},
		{"only TCP in the tunnel of a native node", "+vvvv", 4 * time.Second, NoTunnelTCP},
		{"TCP by chance", "+ccc+ccc", 4 * time.Second, None},
		{"MTU", "ssss", 4 * time.Second, TooLarge},
		{"a node comes back within a round", "+----s", 4 * time.Second, Silent},
		{"mended", "+mmmm+", 4 * time.Second, None},
	} {
		var p Peer
		now := time.Unix(0, 0)
		for _, r := range c.rounds {
			now = now.Add(c.pause)
			p.Note(rounds[r], now)
		}
		if got := p.Fault(); got != c.want {
			t.Errorf("%s: fault %d, want %d", c.name, got, c.want)
		}
	}
}
