package owners

import (
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testns"
)

// A leader that has more work than processors must not take that for the death of another machine.
func TestBusyProberHearsTheAnswer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var work sync.WaitGroup
	var done atomic.Bool
	defer work.Wait()
	defer done.Store(true)
	for range 30 {
		work.Go(func() {
			for !done.Load() {
				continue
			}
		})
	}
	if !probeMachine(t.Context(), l.Addr().String(), 1) {
		t.Error("the machine has answered, and counts as dead")
	}
}

func TestProbeMachine(t *testing.T) {
	t.Parallel()
	const noPing, noTCP = "meta l4proto { icmp, ipv6-icmp } drop", "meta l4proto tcp drop"
	for name, c := range map[string]struct {
		firewall string
		listens  bool
		want     bool
	}{
		"a frozen agent":  {noPing, true, true},
		"a stopped agent": {noPing, false, true},
		"only pings pass": {noTCP, false, true},
		"a dead machine":  {"drop", true, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ns, err := testns.New("probe")
			if err != nil {
				t.Fatal(err)
			}
			defer ns.Close()
			if out, err := ns.Output(t.Context(), "sh", "-ec",
				"ip link set lo up; nft 'table inet t { chain c { type filter hook input priority 0; "+c.firewall+"; }; }'"); err != nil {
				t.Fatal(err, out)
			}
			err = ns.Do(func() error {
				if c.listens {
					l, err := net.Listen("tcp", ":4747") // it never accepts
					if err != nil {
						return err
					}
					defer l.Close()
				}
				for _, address := range []string{"127.0.0.1:4747", "[::1]:4747", "[::1%lo]:4747", "localhost:4747"} {
					if got := probeMachine(t.Context(), address, 2); got != c.want {
						t.Errorf("%s answers: %t", address, got)
					}
				}
				if probeMachine(t.Context(), "no port", 1) {
					t.Error("an invalid address answers")
				}
				return nil
			})
			if err != nil {
				t.Fatal(err)
			}
		})
	}
}
