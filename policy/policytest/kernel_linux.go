package policytest

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"unsafe"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/ringbuf"

	"github.com/varve-net/varve/bpf"
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane"
	"github.com/varve-net/varve/policy"
	"github.com/varve-net/varve/projections"
)

// NewKernel returns an engine that writes the tables to BPF maps, and runs a packet through
// the programs for each question. Each goroutine loads its own programs and maps once, and
// rewrites them for each case. They do not affect what the node enforces. The error is an
// os.ErrPermission without CAP_BPF and CAP_NET_ADMIN.
func NewKernel() (Engine, error) {
	first, err := newKernel()
	if err != nil {
		return nil, err
	}
	return &kernelEngine{idle: []*kernel{first}}, nil
}

type kernelEngine struct {
	mu   sync.Mutex
	idle []*kernel
}

func (*kernelEngine) Name() string { return "bpf" }

func (e *kernelEngine) Load(ctx context.Context, t *projections.Tables) (Judge, error) {
	k, err := e.take()
	if err != nil {
		return nil, err
	}
	j, err := k.load(ctx, t)
	if err != nil {
		return nil, errors.Join(err, k.close())
	}
	j.release = e.put
	return j, nil
}

func (e *kernelEngine) take() (*kernel, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.idle); n > 0 {
		k := e.idle[n-1]
		e.idle = e.idle[:n-1]
		return k, nil
	}
	return newKernel()
}

func (e *kernelEngine) put(k *kernel) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.idle = append(e.idle, k)
}

// Close implements Engine.
func (e *kernelEngine) Close() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	var errs []error
	for _, k := range e.idle {
		errs = append(errs, k.close())
	}
	e.idle = nil
	return errors.Join(errs...)
}

// loopback is the interface that the kernel uses for a test run. The subject's row is
// stored under its index.
const loopback = 1

// gatewayMAC is the MAC address of the host side.
var gatewayMAC = [6]byte{2, 'g', 'a', 't', 'e', 'w'}

// kernelSizes are the sizes of the maps. They can be small: the tables are small, and conntrack is always empty.
var kernelSizes = map[string]uint32{
	"ipcache": 16384, "endpoints": 16, "ct4": 256, "ct6": 256, "fragments": 256, "events": 1 << 16,
	"overflow": 256, "frag_overflow": 256, "origins": 256,
}

// kernel has loaded programs and maps. Only one goroutine uses it at a time.
type kernel struct {
	objs   *bpf.Objects
	syncer *dataplane.Syncer
	events *ringbuf.Reader
	record ringbuf.Record
	// deletedFlows is the number of deleted flows. They still count for their endpoint until
	// the next recount.
	deletedFlows int
}

func newKernel() (*kernel, error) {
	objs, err := bpf.LoadUnpinned(kernelSizes)
	if err != nil {
		return nil, fmt.Errorf("engine bpf: %w", err)
	}
	k := &kernel{objs: objs}
	config := abi.DefaultConfig(gatewayMAC)
	config.EnableIPv4, config.EnableIPv6 = true, true
	if err = objs.SetConfig(config); err == nil {
		k.events, err = ringbuf.NewReader(objs.Events)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("engine bpf: %w", err), k.close())
	}
	maps := dataplane.MapsOf(objs)
	maps.Endpoints = dataplane.NewMemoryMap[abi.EndpointKey, abi.EndpointValue]("endpoints", 1) // written here
	maps.Quiesce = nil
	k.syncer = dataplane.NewSyncer(maps)
	return k, nil
}

func (k *kernel) close() error {
	var errs []error
	if k.events != nil {
		errs = append(errs, k.events.Close())
	}
	return errors.Join(append(errs, k.objs.Close())...)
}

// load writes all tables except the endpoints. Each question writes only its subject's row,
// so that a run decides only one direction. Parties that are only known by their identity
// get an address.
func (k *kernel) load(ctx context.Context, t *projections.Tables) (*kernelJudge, error) {
	j := &kernelJudge{kernel: k, tables: t, addrs: make(map[identityKey]netip.Addr)}
	rows := make([]*projections.Row[projections.Prefix, abi.IPCacheValue], 0, t.IPCache.Len()+2*int(abi.IdentityWorldIPv6))
	for row := range t.IPCache.All() {
		rows = append(rows, row)
	}
	for _, from := range []netip.Addr{firstIPv4, firstIPv6} {
		next := from
		for id := abi.IdentityHost; id <= abi.IdentityWorldIPv6; id++ {
			for {
				next = next.Next()
				if _, taken := t.IPCache.Get(projections.PrefixFrom(netip.PrefixFrom(next, next.BitLen()))); !taken {
					break
				}
			}
			j.addrs[identityKey{id, next.Is6()}] = next
			rows = append(rows, &projections.Row[projections.Prefix, abi.IPCacheValue]{
				Key: projections.PrefixFrom(netip.PrefixFrom(next, next.BitLen())), Value: abi.IPCacheValue{Peer: uint64(id)},
			})
		}
	}
	with := *t
	var err error
	if with.IPCache, err = projections.IPCacheMap.Table(rows); err != nil {
		return nil, err
	}
	_, err = k.syncer.Sync(ctx, &with, projections.Delta{}, nil)
	return j, err
}

// First addresses for identities. They are from reserved ranges that nobody routes.
var (
	firstIPv4 = netip.MustParseAddr("240.0.0.0") // RFC 1112
	firstIPv6 = netip.MustParseAddr("100::")     // RFC 6666
)

type identityKey struct {
	identity uint32
	ipv6     bool
}

// kernelJudge answers for the tables that are in the maps.
type kernelJudge struct {
	*kernel
	tables  *projections.Tables
	addrs   map[identityKey]netip.Addr
	subject uint32 // the endpoint whose row is written
	release func(*kernel)
}

// Close implements Judge.
func (j *kernelJudge) Close() error {
	j.release(j.kernel)
	return nil
}

// Verdicts of a TC program (linux/pkt_cls.h).
const (
	tcOK   = 0
	tcShot = 2
)

// Allows implements Judge.
func (j *kernelJudge) Allows(q Question) (bool, error) {
	own, ok := j.tables.Endpoints.Get(projections.EndpointKey{ID: q.Endpoint})
	if !ok {
		return false, fmt.Errorf("endpoint %d: %w", q.Endpoint, projections.ErrUnknownEndpoint)
	}
	if j.subject != q.Endpoint {
		if err := j.objs.Endpoints.Put(abi.EndpointKey{Ifindex: loopback}, own.Value); err != nil {
			return false, fmt.Errorf("map endpoints: %w", err)
		}
		// Whoever writes a row that changes verdicts must do this, because earlier
		// decisions are remembered until then.
		j.objs.BumpAllGenerations()
		j.subject = q.Endpoint
	}
	peer := q.PeerAddr
	if !peer.IsValid() {
		peer = j.addrs[identityKey{uint32(q.Peer), q.Subject.Is6()}]
	}
	var frame []byte
	prog := j.objs.FromContainer
	if q.Direction == abi.Egress {
		frame, ok = packet(own.Value.MAC, gatewayMAC, q.Subject, peer, q.Protocol, q.Port)
	} else {
		prog = j.objs.ToContainer
		frame, ok = packet(gatewayMAC, own.Value.MAC, peer, q.Subject, q.Protocol, q.Port)
	}
	if !ok || isNeighbourDiscovery(q) {
		return false, ErrNotAsked
	}
	// Packets that pass may leave events, too (audit mode). Remove them, so that the next
	// events belong to this packet.
	if _, _, err := j.drainEvents(); err != nil {
		return false, err
	}
	verdict, err := prog.Run(&ebpf.RunOptions{Data: frame})
	if err != nil {
		return false, fmt.Errorf("run: %w", err)
	}
	switch verdict {
	case tcOK:
		return true, j.clearConntrack(q.Subject)
	case tcShot:
		allowed, err := j.classifyDrop()
		if err != nil || !allowed {
			return false, err
		}
		return true, j.clearConntrack(q.Subject)
	}
	return false, fmt.Errorf("the program returned %d, which means neither pass nor drop", verdict)
}

// isNeighbourDiscovery reports whether the question is about a message of neighbour
// discovery. No policy applies to them.
func isNeighbourDiscovery(q Question) bool {
	const first, last = 133, 137 // RFC 4861
	return q.Protocol == policy.ProtoICMPv6 && first <= q.Port && q.Port <= last
}

// recountEvery is the number of flows after which the endpoint's share of conntrack is counted again. The share has
// room for far more flows.
const recountEvery = 32

// clearConntrack removes from conntrack the flow that a packet has opened.
func (j *kernelJudge) clearConntrack(a netip.Addr) error {
	if j.deletedFlows++; j.deletedFlows%recountEvery == 0 {
		defer j.objs.Recount(0).End()
		defer j.objs.Recount(1).End()
	}
	if a.Is4() {
		return clearMap[abi.CT4Key](j.objs.CT4)
	}
	return clearMap[abi.CT6Key](j.objs.CT6)
}

func clearMap[K any](m *ebpf.Map) error {
	for {
		var k K
		err := m.NextKey(nil, &k)
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil
		}
		if err == nil {
			err = m.Delete(&k)
		}
		if err != nil {
			return fmt.Errorf("emptying conntrack: %w", err)
		}
	}
}

// drainEvents reads all events from the ring buffer, and returns the last one and their number.
func (j *kernelJudge) drainEvents() (event abi.Event, seen int, err error) {
	for ; j.events.AvailableBytes() > 0; seen++ {
		if err := j.events.ReadInto(&j.record); err != nil {
			return event, seen, fmt.Errorf("ring buffer: %w", err)
		}
		if len(j.record.RawSample) < int(unsafe.Sizeof(event)) {
			return event, seen, fmt.Errorf("ring buffer: an event of %d bytes", len(j.record.RawSample))
		}
		event = *(*abi.Event)(unsafe.Pointer(&j.record.RawSample[0]))
	}
	return event, seen, nil
}

// classifyDrop finds out whether policy would have allowed a dropped packet. That is so if
// the packet was for the DNS proxy, which does not run here, or if only a doubt about an
// unmanaged peer dropped it: in a case, that peer is none of the pods. The error is ErrNotAsked if
// something else than policy dropped the packet.
func (j *kernelJudge) classifyDrop() (allowed bool, err error) {
	event, seen, err := j.drainEvents()
	if err != nil {
		return false, err
	}
	switch event.Reason {
	case abi.PolicyDefaultDeny, abi.PolicyDenied:
		return false, nil
	case abi.ProxyMissing, abi.ClientUnknown, abi.DestinationUnknown:
		return true, nil
	case abi.ICMPUnsolicited:
		return false, ErrNotAsked
	case abi.Malformed: // an ICMP error without the packet that it is about
		if event.Protocol == policy.ProtoICMP || event.Protocol == policy.ProtoICMPv6 {
			return false, ErrNotAsked
		}
	}
	if seen == 0 { // such packets leave no event
		return false, ErrNotAsked
	}
	return false, fmt.Errorf("the packet was dropped before any policy was looked up: %s", event.Reason)
}

// Explain implements Judge.
func (j *kernelJudge) Explain(q Question) string { return tablesJudge{j.tables}.Explain(q) }
