//go:build apiserver

package recorder

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/varve-net/varve/internal/x/timing"
)

// handshake returns Hubble's flows for a SYN from shop/web to shop/db, and for its reply if it has one.
func handshake(at time.Time, port int, answered bool) string {
	const flow = `{"flow": {"time": %q, "node_name": "n2", "Type": "L3_L4", "verdict": "FORWARDED", "is_reply": %t, ` +
		`"IP": {"source": "10.1.0.%d", "destination": "10.1.0.%d"}, ` +
		`"l4": {"TCP": {"source_port": %d, "destination_port": %d, "flags": {"SYN": true, "ACK": %[2]t}}}}}` + "\n"
	stamp := at.UTC().Format(time.RFC3339Nano)
	lines := fmt.Sprintf(flow, stamp, false, 1, 2, port, 80)
	if answered {
		lines += fmt.Sprintf(flow, stamp, true, 2, 1, 80, port)
	}
	return lines
}

// A blocked tunnel or a server's firewall leaves no drop in Hubble, only SYNs.
func TestSYNsWithoutAReplyAreAnOutage(t *testing.T) {
	t.Parallel()
	c := newShop(t)
	c.Patience = 20 * time.Second
	c.apply(daemonSet("cilium"), ciliumConfig(""))
	c.record()
	c.recorder.Stop()
	const attempts = 14
	var flows strings.Builder
	began := time.Now().Add(time.Second)
	for i := range attempts {
		flows.WriteString(handshake(began.Add(time.Duration(i)*time.Second), 40000+i, i < 2))
	}
	c.Must(os.WriteFile(c.path("flows"), []byte(flows.String()), 0o600))
	timing.Sleep(t.Context(), time.Until(began.Add(attempts*time.Second)))
	c.record("--hubble-file", c.path("flows"))
	c.says("audit outages", "broken since", "shop/web -> shop/db:80", "The server is down, or the path there or back is broken")
	c.why("shop/web", "shop/db", "allowed, but failing", "2 answered, 10 unanswered") // the last two have not waited long enough
}
