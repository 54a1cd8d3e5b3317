package limits

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/proxy/dns"
	"github.com/varve-net/varve/internal/proxy/dns/relay"
	"github.com/varve-net/varve/internal/testkit/testcluster"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

// tryUnanswered lets the servers hold their responses. The proxy must forward limit queries, and at most most.
func (d dnsDrill) tryUnanswered(name string, r *resolver, limit, most, above int) {
	d.Helper()
	d.step(name+" at the limit", func(ctx context.Context) error {
		f, err := r.ask(ctx, slices.Repeat([]string{"held.test."}, limit), relay.TooMany)
		var released fates
		for i := 0; i < len(f.held) && err == nil; i++ {
			f.held[i]()
			err = r.await(ctx, &released, i+1-dnsWindow, relay.NoProblem)
		}
		err = errors.Join(err, r.await(ctx, &released, len(f.held), relay.NoProblem))
		return errors.Join(err, wantBetween("answered", released.answered, limit, limit))
	})
	d.floodUnanswered(name, r, limit, most, above)
}

func (d dnsDrill) floodUnanswered(name string, r *resolver, limit, most, above int) {
	d.Helper()
	d.step(name+" far above", func(ctx context.Context) error {
		began := time.Now()
		f, err := r.ask(ctx, slices.Repeat([]string{"held.test."}, above), relay.TooMany)
		timeouts := int(time.Since(began) / dns.DefaultTimeout) // each one makes room again
		d.Logf("%s: %d are forwarded, %d refused", name, len(f.held), f.refused)
		return errors.Join(err, wantBetween("forwarded", len(f.held), limit, most*(1+timeouts)), d.otherIsServed(ctx))
	})
}

func TestDrillOfUnansweredQueriesOverUDP(t *testing.T) {
	d := newDNSDrill(t, "udp")
	threads := min(runtime.NumCPU(), 4)
	d.tryUnanswered("queries to one server", d.newResolver("one"), 1024, threads*1024, 32*1024)
	d.wantOveruse("one", string(relay.ShareWaiting))

	all := d.newResolver("all")
	for _, server := range d.servers {
		all.dial(server)
	}
	d.tryUnanswered("queries to all servers", all, 4096, threads*4096, 16*4096)
	d.wantOveruse("all", string(relay.ShareWaiting))
}

func TestDrillOfUnansweredQueriesOverTCP(t *testing.T) {
	d := newDNSDrill(t, "tcp")
	d.tryUnanswered("queries on one connection", d.newResolver("one"), 128, 128, 64*128)
	d.wantOveruse("one", string(relay.ShareWaiting))

	all := d.newResolver("all")
	for range 128 {
		all.dial(d.servers[0])
	}
	d.floodUnanswered("queries on all connections", all, 128*128, 128*128, 4*128*128)
}

func TestDrillOfDNSConnections(t *testing.T) {
	d := newDNSDrill(t, "tcp")
	r := d.newResolver("client")
	askOnEach := func(ctx context.Context) error { return r.resolve(ctx, slices.Repeat([]string{"a.test."}, 128)...) }
	d.step("connections at the limit", func(ctx context.Context) error {
		for range 128 {
			r.dial(d.servers[0])
		}
		return askOnEach(ctx)
	})
	d.step("connections far above", func(ctx context.Context) error {
		for range 32 {
			for range 128 {
				if err := r.resolveAlone(ctx, "a.test."); !closedByPeer(err) {
					return fmt.Errorf("a further connection: %v; want it closed", err)
				}
			}
			if err := errors.Join(askOnEach(ctx), d.otherIsServed(ctx)); err != nil {
				return err
			}
		}
		return nil
	})
	d.wantOveruse("client", string(relay.ShareSessions))
}

// The client always gets the response. But an address behind too many CNAMEs stays closed.
func TestDrillOfCNAMEs(t *testing.T) {
	overUDPAndTCP(t, func(d dnsDrill) {
		d.EchoTCP(d.outside.NS, 80, d.outside.Addr)
		site := netip.AddrPortFrom(d.outside.Addr, 80)
		r := d.newResolver("client")
		fullResponse := map[string]int{"udp": 200, "tcp": 2500}[d.network] // CNAMEs in 4 KiB and in 64 KiB
		for _, aliases := range []int{fullResponse, 17} {
			d.step(fmt.Sprint(aliases, " CNAMEs"), func(ctx context.Context) error {
				for range 200 {
					if err := r.resolve(ctx, fmt.Sprint(aliases, ".chain.test.")); err != nil {
						return err
					}
				}
				err := r.ExchangeTCP(site, 300*time.Millisecond)
				if timeout, ok := errors.AsType[net.Error](err); !ok || !timeout.Timeout() {
					return fmt.Errorf("a connection to the address: %v; want it dropped", err)
				}
				return d.otherIsServed(ctx)
			})
		}
		d.step("16 CNAMEs", func(ctx context.Context) error {
			return errors.Join(r.resolve(ctx, "16.chain.test."), r.ExchangeTCP(site, 20*time.Second))
		})
	})
}

const (
	// responseBytes is what a response with a long name and one address counts for.
	responseBytes = 64 + longNameBytes + 32
	// namesInBurst is how many long names a container may look up at once.
	namesInBurst = (4 << 20) / responseBytes
)

func TestDrillOfNewResponses(t *testing.T) {
	overUDPAndTCP(t, func(d dnsDrill) {
		r := d.newResolver("client")
		d.oneAddress.Store(true)
		d.tryBucket("new responses", tokenBucket{
			burst: float64(4<<20) / responseBytes, perSecond: float64(32<<10) / responseBytes, otherIsServed: d.otherIsServed,
			send: func(ctx context.Context, n int) (int, error) {
				f, err := r.ask(ctx, r.longNames(n), relay.OverShare)
				return f.answered, err
			},
		}, 4*namesInBurst)
		d.wantOveruse("client", "DNS names and addresses")
	})
}

// The proxy must not keep a response that it has refused.
func TestDrillOfLargestResponses(t *testing.T) {
	d := newDNSDrill(t, "tcp")
	r := d.newResolver("client")
	d.step("responses of 64 KiB", func(ctx context.Context) error {
		f, err := r.ask(ctx, strings.Split(numbered(3000, "%d.full.test."), ","), relay.OverShare)
		return errors.Join(err, wantBetween("answered", f.answered, 1, f.refused), d.otherIsServed(ctx))
	})
}

// loggedNames returns how many names of each container the log has.
func (d dnsDrill) loggedNames(ctx context.Context) (map[string]int, error) {
	stream, err := d.m.Client.Log.Read(ctx, connect.NewRequest(&varvev1.ReadRequest{}))
	if err != nil {
		return nil, err
	}
	defer stream.Close()
	names := map[string]int{}
	for stream.Receive() {
		for _, e := range stream.Msg().GetEvent().GetDnsChanged().GetEndpoints() {
			names[e.GetRef().GetName()] += len(e.GetNames())
		}
	}
	return names, stream.Err()
}

// logNames looks up n new names, and returns how many of the container "client" the log has then. It waits for a later
// name of the other container, so the client's missing names are those that the proxy holds back.
func (d dnsDrill) logNames(ctx context.Context, r *resolver, n int) (int, error) {
	if err := errors.Join(r.resolve(ctx, r.longNames(n)...), d.otherIsServed(ctx)); err != nil {
		return 0, err
	}
	var logged map[string]int
	err := testwait.PollEvery(ctx, 250*time.Millisecond, func(ctx context.Context) (err error) {
		logged, err = d.loggedNames(ctx)
		return errors.Join(err, wantBetween("names of the other container in the log", logged["other"], d.other.names, d.other.names))
	})
	return logged["client"], err
}

// The changes that use up the burst go into the log as a whole. Later ones wait until the rate has paid for them.
func TestDrillOfLoggedNames(t *testing.T) {
	overUDPAndTCP(t, func(d dnsDrill) {
		const burst, perSecond, changeBytes = 512 << 10, 256, longNameBytes + 10
		r, began := d.newResolver("client"), time.Now()
		logged := 0
		d.step("changes at the limit", func(ctx context.Context) (err error) {
			for range 4 {
				logged, err = d.logNames(ctx, r, burst/changeBytes/4)
				if err != nil {
					return err
				}
			}
			return wantBetween("names in the log", logged, r.names, r.names)
		})
		d.step("changes far above", func(ctx context.Context) error {
			for range 4 {
				now, err := d.logNames(ctx, r, 2500)
				if err != nil {
					return err
				}
				allowed := burst + int(perSecond*time.Since(began).Seconds())
				if now > logged && logged*longNameBytes > allowed {
					return fmt.Errorf("the log grows from %d to %d names, although only %d bytes are allowed", logged, now, allowed)
				}
				logged = now
			}
			d.Logf("the log has %d of %d names", logged, r.names)
			return nil
		})
	})
}

// recordBytes is the largest size of the journal's record for a long name with one address.
const recordBytes = longNameBytes + 80

func withOwnDisk(m *testcluster.Machine) error { return m.OwnDisk(context.Background()) }

// hangDisk makes all writes to the node's disk wait, until the returned function has checked that the proxy recovers.
func (d dnsDrill) hangDisk() (recovers func()) {
	d.Helper()
	d.Must(d.other.resolveAlone(d.Context(), "known.test."), d.m.Freeze(true))
	return func() {
		d.Helper()
		d.step("a known name with a full backlog", func(ctx context.Context) error {
			status, err := d.proxy.Status(ctx)
			if err == nil && status.Err == "" {
				err = errors.New("the proxy's status has no error")
			}
			return errors.Join(err, d.other.resolveAlone(ctx, "known.test."))
		})
		d.step("the disk works again", func(ctx context.Context) error {
			d.Must(d.m.Freeze(false))
			d.Healthy(d.m)
			return testwait.Poll(ctx, d.otherIsServed)
		})
	}
}

func TestDrillOfResponsesThatWaitForTheDisk(t *testing.T) {
	overUDPAndTCP(t, func(d dnsDrill) {
		var resolvers []*resolver
		for i := range 6 {
			resolvers = append(resolvers, d.newResolver(fmt.Sprint("client", i)))
		}
		recovers := d.hangDisk()
		d.step("responses below the limit", func(ctx context.Context) error {
			return resolvers[0].resolve(ctx, resolvers[0].longNames(namesInBurst)...)
		})
		d.step("responses far above", func(ctx context.Context) error {
			answered := namesInBurst
			for _, r := range resolvers[1:] {
				f, err := r.ask(ctx, r.longNames(namesInBurst), relay.NotKept)
				if err != nil {
					return err
				}
				answered += f.answered
			}
			d.Logf("%d responses wait for the disk", answered)
			return wantBetween("answered", answered, (4<<20)/recordBytes, (4<<20)/longNameBytes)
		})
		recovers()
	}, withOwnDisk)
}

// A longer TTL of a known name gives a record that is no response, so only the limit for all records applies to it.
func TestDrillOfRecordsThatWaitForTheDisk(t *testing.T) {
	overUDPAndTCP(t, func(d dnsDrill) {
		const limit = 32 << 20
		d.maxProxyMiB += 2 * limit >> 20 // the records, and their copy for the write
		r := d.newResolver("client")
		names := r.longNames(namesInBurst)
		d.ttl.Store(600)
		d.Must(r.resolve(d.Context(), names...))
		records := func() int {
			status, err := d.proxy.Status(d.Context())
			d.Must(err)
			return int(status.Last)
		}
		recovers := d.hangDisk()
		before := records()
		fit := limit / recordBytes / len(names)
		for round := 1; round <= 2*fit; round++ {
			d.step(fmt.Sprint("longer TTLs, round ", round), func(ctx context.Context) error {
				d.ttl.Store(d.ttl.Load() / 2 * 3)
				if err := r.resolve(ctx, names...); err != nil {
					return err
				}
				err := testwait.Poll(ctx, func(context.Context) error {
					return wantBetween("records", records()-before, min(round, fit)*len(names), limit/longNameBytes)
				})
				if round <= fit {
					err = errors.Join(err, d.otherIsServed(ctx))
				}
				return err
			})
		}
		d.step("a new name with a full backlog", func(ctx context.Context) error {
			f, err := d.other.ask(ctx, d.other.longNames(1), relay.NotKept)
			d.Logf("%d records wait for the disk", records()-before)
			return errors.Join(err, wantBetween("refused", f.refused, 1, 1))
		})
		recovers()
	}, withOwnDisk)
}
