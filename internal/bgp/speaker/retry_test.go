package speaker

import (
	"testing"

	"github.com/osrg/gobgp/v4/api"
)

func TestPausesAfterRefusals(t *testing.T) {
	states := map[byte]api.PeerState_SessionState{
		'a': api.PeerState_SESSION_STATE_ACTIVE, 'i': api.PeerState_SESSION_STATE_IDLE,
		'c': api.PeerState_SESSION_STATE_OPENCONFIRM, 'e': api.PeerState_SESSION_STATE_ESTABLISHED,
	}
	// Each letter is the state at one tick. "+" is an OPEN, and "!" follows the ticks that must cause a pause.
	for name, ticks := range map[string]string{
		"nobody listens":                "aaaaaaaaaaaa",
		"the router closes connections": "+aa+aa+aa+aa!iii+aa+aa!iii+aa+aa!",
		"it refuses after its OPEN":     "+ii+iii+iiii+i!iii+i!iii+i!",
		"a slow router gets its time":   "+aa+aa+aa+aa!iii+aaaaaaaaccee",
		"a handshake is not disturbed":  "+aa+aa+aa+accceee",
		"a session ends the pauses":     "+i+i+i+i!i+eei+ii+ii+ii+i!",
	} {
		var a attempts
		var opens uint64
		for i := range len(ticks) {
			if ticks[i] == '+' {
				opens++
			} else if state, ok := states[ticks[i]]; ok {
				if got, want := a.needPause(state, opens), (ticks + " ")[i+1] == '!'; got != want {
					t.Errorf("%s: after %s: pause %t, want %t", name, ticks[:i+1], got, want)
				}
			}
		}
	}
}
