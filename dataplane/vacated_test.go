package dataplane

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/bpf/record"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/projections"
)

// tenancy is a Syncer for one address, whose endpoints come and go.
type tenancy struct {
	*testing.T
	*Syncer
	kernel Maps
	pinned Map[abi.Addr, uint32]
	last   *projections.Tables
	ended  atomic.Int32
	fails  atomic.Bool
	pause  time.Duration // before the background does anything
}

func (x *tenancy) restart() {
	if x.Syncer != nil {
		x.vacated.close()
	}
	x.Syncer, x.last = NewSyncer(x.kernel), nil
	v, err := openVacated(x.pinned, func(lastOwners) error {
		if x.fails.Load() {
			return errors.New("no flow can be read")
		}
		x.ended.Add(1)
		return nil
	}, slog.New(slog.DiscardHandler))
	if err != nil {
		x.Fatal(err)
	}
	x.vacated, v.resume = v, time.Now().Add(x.pause)
	x.Cleanup(v.close)
}

// give gives the address to the endpoint with some flags; 0: to none.
func (x *tenancy) give(flags uint32) (err error) {
	rows := map[prefix]abi.IPCacheValue{}
	if flags != 0 {
		rows[fullPrefix(netip.MustParseAddr("10.0.0.2"))] = abi.IPCacheValue{Peer: 300, Flags: flags}
	}
	tables := new(projections.Tables)
	tables.IPCache, err = projections.IPCacheMap.Table(tableRows(rows))
	if err != nil {
		return err
	}
	var delta projections.Delta
	if x.last != nil {
		delta.From = new(projections.Tables) // a change by events, for which all rows are compared
	}
	x.last = tables
	_, err = x.Sync(x.Context(), tables, delta, nil)
	return err
}

func TestFlowsEndWithTheirEndpoint(t *testing.T) {
	const a, b, adopted, restart, fail, mend = 2, 6, 10 | abi.IPCacheAdopted, 100, 101, 102
	for name, c := range map[string]struct {
		steps []uint32
		ended int32
	}{
		"another endpoint":                 {[]uint32{a, b}, 1},
		"another one after a pause":        {[]uint32{a, 0, b}, 1},
		"while the agent is dead":          {[]uint32{a, restart, b}, 1},
		"the agent dies during the pause":  {[]uint32{a, restart, 0, restart, b}, 1},
		"the agent dies before flows end":  {[]uint32{a, fail, b, mend, restart, b}, 1},
		"after an error":                   {[]uint32{a, fail, b, mend, b}, 1},
		"only a restart":                   {[]uint32{a, restart, a}, 0},
		"the log was set back":             {[]uint32{a, restart, 0, a}, 0},
		"a container is adopted again":     {[]uint32{adopted, 0, adopted}, 0},
		"another one after an adopted one": {[]uint32{adopted, 0, b}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			x := &tenancy{T: t, kernel: NewMemoryMaps(16), pinned: NewMemoryMap[abi.Addr, uint32]("vacated", 16), pause: time.Hour}
			x.restart()
			for _, step := range c.steps {
				switch step {
				case restart:
					x.restart()
				case fail, mend:
					x.fails.Store(step == fail)
				default:
					if err := x.give(step); (err != nil) != x.fails.Load() {
						t.Fatalf("step %d: error %v", step, err)
					}
				}
			}
			if left, _ := x.pinned.Rows(t.Context()); x.ended.Load() != c.ended || len(left) > 0 {
				t.Errorf("flows were ended %d times, want %d; the map has %v", x.ended.Load(), c.ended, left)
			}
		})
	}
}

func TestFlowsOfADeletedEndpointEndByThemselves(t *testing.T) {
	x := &tenancy{T: t, kernel: NewMemoryMaps(16), pinned: NewMemoryMap[abi.Addr, uint32]("vacated", 16)}
	x.restart()
	if err := errors.Join(x.give(2), x.give(0)); err != nil {
		t.Fatal(err)
	}
	testwait.True(t, "the end of the flows", func() bool { return x.ended.Load() == 1 })
}

func TestEndFlowsLeavesOnlyOtherAddresses(t *testing.T) {
	w := newNode(t, nil)
	gone, stays, far := netip.MustParseAddr("10.77.1.1"), netip.MustParseAddr("10.77.1.2"), netip.MustParseAddr("203.0.113.1")
	all, other := w.objs.Maps(), abi.AddrFrom(far)
	for i, addr := range []netip.Addr{gone, stays} {
		a, port := abi.AddrFrom(addr), [2]byte{1, byte(i)}
		w.check(errors.Join(
			all["ct4"].Put(abi.CT4Key{Addr: [2][4]byte{addr.As4(), far.As4()}}, abi.CTValue{}),
			all["ct4"].Put(abi.CT4Key{Addr: [2][4]byte{far.As4(), addr.As4()}}, abi.CTValue{}),
			all["ct4"].Put(abi.CT4Key{PortBE: [2][2]byte{port}}, &record.Record{Flags: record.Direct, Backend: a}),
			all["affinity"].Put(abi.AffinityKey{Client: a}, abi.AffinityValue{Addr: other}),
			all["affinity"].Put(abi.AffinityKey{Set: uint64(i), Client: other}, abi.AffinityValue{Addr: a}),
			all["origins"].Put(abi.OriginKey{Src: other, Dst: a}, abi.OriginValue{}),
			w.node.Do(func() error {
				return netlink.ConntrackCreate(netlink.ConntrackTable, unix.AF_INET, &netlink.ConntrackFlow{
					FamilyType: unix.AF_INET, TimeOut: 600,
					Forward: netlink.IPTuple{SrcIP: addr.AsSlice(), DstIP: far.AsSlice(), Protocol: unix.IPPROTO_UDP, SrcPort: 5060, DstPort: 7000},
					Reverse: netlink.IPTuple{SrcIP: far.AsSlice(), DstIP: addr.AsSlice(), Protocol: unix.IPPROTO_UDP, SrcPort: 7000, DstPort: 5060},
				})
			}),
		))
	}
	w.check(w.flows.End(lastOwners{abi.AddrFrom(gone): 2}))
	for name, want := range map[string]int{"ct4": 3, "affinity": 2, "origins": 1} {
		var key, value []byte
		left := 0
		for rows := all[name].Iterate(); rows.Next(&key, &value); {
			left++
		}
		if left != want {
			t.Errorf("map %s has %d rows, want %d", name, left, want)
		}
	}
	w.check(w.node.Do(func() error {
		left, err := netlink.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
		if err == nil && (len(left) != 1 || left[0].Forward.SrcIP.String() != stays.String()) {
			err = fmt.Errorf("the kernel tracks %v", left)
		}
		return err
	}))
}
