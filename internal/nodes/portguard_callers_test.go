package nodes

import (
	"context"
	"crypto/x509"
	"errors"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/datapath"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// portGuardMachine is a kernel, and a port at which no caller answers.
type portGuardMachine struct {
	open        atomic.Bool
	callsBack   atomic.Int64
	triesToCall netip.Addr
}

func (m *portGuardMachine) SetHostFirewall(admitsAnybody bool) error {
	m.open.Store(admitsAnybody)
	return nil
}

func (m *portGuardMachine) Calls(addr netip.Addr) bool { return addr == m.triesToCall }

func (m *portGuardMachine) Identify(context.Context, string) ([]*x509.Certificate, error) {
	m.callsBack.Add(1)
	return nil, errors.New("refused")
}

func TestOnlyExpectedCallersOpenThePort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stranger, joining := netip.MustParseAddr("198.51.100.1"), netip.MustParseAddr("192.0.2.2")
		m := &portGuardMachine{triesToCall: netip.MustParseAddr("192.0.2.3")}
		g := NewPortGuard(PortGuardConfig{Kernel: m, Now: time.Now, Port: m, Number: 4747})
		g.selected = true
		g.Prepare(t.Context(), fsm.New("test").View())
		g.SetJoining(func(addr netip.Addr) bool { return addr == joining })
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() { _ = g.Run(ctx) }) // it never fails
		call := func(from netip.Addr) {
			g.Notice(datapath.Event{
				Type: abi.EventDrop, Endpoint: projections.HostID, Direction: abi.Ingress,
				Opens: true, Protocol: policy.ProtoTCP, Src: from, DstPort: 4747,
			})
			synctest.Wait()
		}
		want := func(when string, open bool, callsBack int64) {
			t.Helper()
			if m.open.Load() != open || m.callsBack.Swap(0) != callsBack {
				t.Errorf("%s: want open = %t, and %d calls back", when, open, callsBack)
			}
			time.Sleep(admitFor + callBackTakes)
			synctest.Wait()
			if m.open.Load() {
				t.Errorf("%s: the port stays open", when)
			}
		}
		call(stranger)
		want("nobody is missing", false, 0)
		call(joining)
		want("a machine joins", true, 0)
		call(m.triesToCall)
		want("a machine calls back", true, 0)

		g.SetMisses(func() bool { return true })
		call(stranger)
		call(stranger)
		want("a node is missing", false, 1)
		for range 10 * maxCallers {
			stranger = stranger.Next()
			call(stranger)
		}
		want("a flood", false, maxCallers)
	})
}
