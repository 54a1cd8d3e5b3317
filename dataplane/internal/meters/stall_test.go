package meters

import (
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// watched is a connection whose readings are noted.
type watched struct {
	*Reader
	m    *abi.Meter
	now  time.Duration
	said []string
}

func watch(protocol uint8) *watched {
	w := &watched{now: time.Hour}
	w.Reader = NewReader(make([]abi.Meter, 64), new(abi.MeterUse), func(r Reading) {
		if r.StalledAt != 0 {
			w.said = append(w.said, "stalled")
		}
		if r.Resumed {
			w.said = append(w.said, "resumed")
		}
	})
	w.m = &w.meters[1]
	w.m.Opening.Event.Protocol = protocol
	return w
}

// second lets a second pass, in which the client and the server send some packets.
func (w *watched) second(sent, received uint64) {
	w.m.Owner.Store(abi.MeterOwned)
	w.m.Sent[0].Packets += sent
	w.m.Sent[1].Packets += received
	w.now += time.Second
	w.Pass(w.now)
}

func TestWhenAUDPSocketStalls(t *testing.T) {
	// Each letter is a second: x has a request and a reply, and q only a request.
	for seconds, want := range map[string]string{
		"xxxqqqqqq":                    "stalled",
		"xxxq..q..q":                   "stalled",
		"xxxqqqqqqqqxqqqqqq":           "stalled resumed stalled",
		"xxxqqqxqqqx":                  "",
		"xxxq.........":                "",
		"qqqqqqqqqq":                   "",
		"xxqqqqqqqq":                   "",
		"xqqqqqqxqqqqqqxqqqqqqxqqqqqq": "",
	} {
		w := watch(unix.IPPROTO_UDP)
		for _, letter := range seconds {
			packets := map[rune][2]uint64{'x': {1, 1}, 'q': {1, 0}}[letter]
			w.second(packets[0], packets[1])
		}
		if got := strings.Join(w.said, " "); got != want {
			t.Errorf("%s: %q, want %q", seconds, got, want)
		}
	}
}

func TestOnlyProgressEndsAStallOfTCP(t *testing.T) {
	for progress, want := range map[bool]string{true: "stalled resumed", false: "stalled"} {
		w := watch(unix.IPPROTO_TCP)
		w.m.Resent[0], w.m.StalledNS = abi.StallResent, uint64(w.now)
		w.second(1, 0)
		w.second(1, 0)
		w.m.Resent[0], w.m.Progressed = 0, progress
		w.second(1, 1)
		w.second(1, 1)
		if got := strings.Join(w.said, " "); got != want {
			t.Errorf("with progress: %t: %q, want %q", progress, got, want)
		}
	}
}
