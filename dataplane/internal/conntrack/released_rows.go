package conntrack

import (
	"context"
	"errors"
	"maps"
	"net/netip"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/dataplane/internal/bpfmap"
	"github.com/varve-net/varve/internal/model/record"
)

// natCopy is a row of a release's map nat_assured. Other changes the other side, if the client's port is replaced too.
type natCopy struct{ Row, Other abi.NATValue }

// Values of NATValue.Source in a release.
const (
	newDestination = iota
	newSource
	goesDirect
	hasMoved
)

// Flags of NATValue.TCP in a release, besides those of TCP.
const (
	tcpFlags   = abi.TCPSyn | abi.TCPFin | abi.TCPRst | abi.TCPData
	natAssured = 16
	natAnswers = 128 // with goesDirect: the backend is only a guess
)

// rows joins the rows of a release's maps to records.
type rows struct {
	*Table

	now uint32
	nat map[abi.NATKey]natCopy
	all map[record.Key]*record.Record
}

// readReleased returns the records of the live connections in a release's maps.
func (t *Table) readReleased(ctx context.Context, old map[string]*ebpf.Map) (map[record.Key]*record.Record, error) {
	now, err := BootSeconds()
	if err != nil {
		return nil, err
	}
	j := rows{Table: t, now: now, all: map[record.Key]*record.Record{}}
	overflow, main := []*ebpf.Map{old["ct4_overflow"], old["ct6_overflow"]}, []*ebpf.Map{old["ct4"], old["ct6"]}
	j.nat, err = bpfmap.Rows[abi.NATKey, natCopy](ctx, "nat_assured", old["nat_assured"])
	if err != nil {
		return nil, err
	}
	err = errors.Join(
		eachRecord(ctx, overflow, j.addFlow),
		eachRecord(ctx, main, j.addFlow),
		eachRow(ctx, old["nat"], func(k *abi.NATKey, v *abi.NATValue) error {
			j.nat[*k] = natCopy{*v, j.nat[*k].Other}
			return nil
		}))
	if err != nil {
		return nil, err
	}
	maps.DeleteFunc(j.nat, func(_ abi.NATKey, v natCopy) bool { return v.Row.ExpiresSeconds <= now })
	for k, v := range j.nat {
		j.addTranslation(k, v)
	}
	return j.all, eachRow(ctx, old["origins"], j.addOrigin)
}

func (j *rows) addFlow(k record.Key, r *record.Record) error {
	if r.ExpiresSeconds <= j.now {
		return nil
	}
	r.Flags &^= abi.CTOverflow | abi.CTService // its rows of NAT say whether it has a service
	if !r.HasContainer() && r.Generation != 0 {
		r.Flags |= record.Host
	}
	if r.Has(abi.CTSeenReply) && !record.HasConnections(k.Protocol) {
		r.Flags |= record.Assured
	}
	j.all[k] = r
	return nil
}

// claim returns the record of the flow from src to dst, and the side of src. A new one has no verdict.
func (j *rows) claim(src, dst netip.AddrPort, protocol, zone uint8) (*record.Record, uint32) {
	k, side := record.KeyOf(src, dst, protocol)
	k.Zone = zone
	if j.all[k] == nil {
		j.all[k] = &record.Record{Head: record.Head{Flags: side | record.Unjudged}}
	}
	return j.all[k], side
}

// addTranslation adds what a row says. Each translation has a row for either direction. The one that changes the source
// has the addresses of the record, so only that one counts.
func (j *rows) addTranslation(k abi.NATKey, v natCopy) {
	switch row := v.Row; {
	case row.Source >= goesDirect:
		j.addDirect(k, row)
	case row.Source != newSource:
	case j.isAnswer(k, v):
		j.addService(k, v)
	default:
		j.addSource(k, row)
	}
}

// requestOf returns the key of the client's packets, if the row with k gives replies the address of a service.
func requestOf(k abi.NATKey, v natCopy) abi.NATKey {
	request := abi.NATKey{Src: k.Dst, Dst: v.Row.Addr, SrcPortBE: k.DstPortBE, DstPortBE: v.Row.PortBE, Protocol: k.Protocol, Hook: abi.NATIn}
	if !v.Other.Addr.IsZero() {
		request.SrcPortBE = v.Other.PortBE
	}
	if k.Hook != abi.NATOut {
		request.Hook = abi.NATFromClient
	}
	return request
}

// isAnswer reports whether a row with a new source is for the replies of a backend. Old releases have no flag for that.
func (j *rows) isAnswer(k abi.NATKey, v natCopy) bool {
	return v.Row.TCP&natAnswers != 0 || j.nat[requestOf(k, v)].Row.Set != 0
}

func (j *rows) addService(k abi.NATKey, v natCopy) {
	key := requestOf(k, v)
	request := j.nat[key].Row
	if request.Source != newDestination || request.Addr != k.Src || request.PortBE != k.SrcPortBE {
		return // the client has gone on to another backend
	}
	r := j.translated(k.Dst, k.DstPortBE, k.Src, k.SrcPortBE, k.Protocol, 0)
	noteRequest(r, key, request.Set)
	if key.Hook == abi.NATFromClient {
		r.Flags |= abi.CTService
	} else {
		r.Flags |= record.Served
	}
	j.follow(r, k.Protocol, request, v.Row.TCP)
}

func (j *rows) addSource(k abi.NATKey, row abi.NATValue) {
	r := j.translated(k.Src, k.SrcPortBE, k.Dst, k.DstPortBE, k.Protocol, j.zoneOf(k))
	r.Node, r.NodePortBE = row.Addr, row.PortBE
	r.Flags |= record.SNAT
	back := r.ReturnKey(k.Protocol)
	if k.Hook == abi.NATFromClient {
		back.Hook = k.Hook
	}
	j.follow(r, k.Protocol, row, j.nat[back].Row.TCP)
}

// zoneOf returns 1 if packets with a container's address come from a proxy: they have no entry in conntrack.
func (j *rows) zoneOf(k abi.NATKey) uint8 {
	key, _ := record.KeyOf(record.End(k.Src, k.SrcPortBE), record.End(k.Dst, k.DstPortBE), k.Protocol)
	r := j.all[key]
	if r == nil { // today's program may be at the container already
		r = new(record.Record)
		_, _ = j.find(key, r) // copyRecord reports a map that cannot be read
	}
	if k.Hook != abi.NATOut || (r.HasContainer() && !r.Has(abi.CTProxy)) {
		return 0
	}
	var owner abi.IPCacheValue
	if j.node.Objs.IPCache.Lookup(&abi.IPCacheKey{Addr: k.Src}, &owner) != nil || owner.Ifindex == 0 {
		return 0
	}
	return 1
}

func (j *rows) addDirect(k abi.NATKey, row abi.NATValue) {
	if row.TCP&natAnswers != 0 {
		return // the next packet begins the search again
	}
	r := j.translated(k.Src, k.SrcPortBE, k.Dst, k.DstPortBE, k.Protocol, 0)
	noteRequest(r, k, row.Set)
	r.Backend, r.BackendPortBE = row.Addr, row.PortBE
	if row.Source == hasMoved {
		r.Flags |= record.Moved | record.OneWay
	} else {
		r.Flags |= record.Direct | record.OneWay
	}
	j.follow(r, k.Protocol, row, 0)
}

// noteRequest writes the addresses of a client's packets to its service into r.
func noteRequest(r *record.Record, request abi.NATKey, set uint64) {
	r.Service, r.ServicePortBE = request.Dst, request.DstPortBE
	r.FirstPortBE = request.SrcPortBE
	r.Set = set
}

// translated returns the record of a flow from a client to a backend, with these addresses.
func (j *rows) translated(client abi.Addr, from [2]byte, backend abi.Addr, to [2]byte, protocol, zone uint8) *record.Record {
	r, side := j.claim(record.End(client, from), record.End(backend, to), protocol, zone)
	r.Client, r.ClientPortBE = client, from
	r.Backend, r.BackendPortBE = backend, to
	r.Flags |= side * record.Client
	return r
}

// follow gives a record without a verdict the state of the client's row. answered are the flags of the other direction.
func (j *rows) follow(r *record.Record, protocol uint8, row abi.NATValue, answered uint8) {
	if !r.Has(record.Unjudged) {
		return
	}
	r.ExpiresSeconds = max(r.ExpiresSeconds, row.ExpiresSeconds)
	if answered&tcpFlags != 0 {
		r.Flags |= abi.CTSeenReply
	}
	if record.HasConnections(protocol) {
		r.Side[r.Opener()].TCP |= row.TCP & tcpFlags
		r.Side[1-r.Opener()].TCP |= answered & tcpFlags
	} else if row.TCP&natAssured != 0 {
		r.Flags |= record.Assured
	}
}

// addOrigin adds who a client is. The row has no lifetime. Without an entry, a TCP connection may still be open, to
// the proxy or to the host, so it lasts like an established one.
func (j *rows) addOrigin(k *abi.OriginKey, v *abi.OriginValue) error {
	if k.Dst.IsZero() {
		return nil
	}
	src, dst := record.End(k.Src, k.SrcPortBE), record.End(k.Dst, k.DstPortBE)
	if key, _ := record.KeyOf(src, dst, k.Protocol); j.all[key] == nil && k.Protocol != unix.IPPROTO_TCP {
		return nil
	}
	r, side := j.claim(src, dst, k.Protocol, 0)
	if r.Has(record.Unjudged) {
		r.Flags |= record.Introduced
		r.SrcIdentity = v.Identity
	}
	if r.ExpiresSeconds == 0 {
		r.Flags |= record.OneWay
		r.Side[side].TCP, r.ExpiresSeconds = abi.TCPSyn|abi.TCPData, j.now+j.settings.TCPEstablishedSeconds
	}
	if v.Identity == abi.IdentityWorld && !v.Addr.IsZero() && !r.Has(record.Requested) {
		r.Service = v.Addr
		r.Flags |= record.Forwarded
	}
	return nil
}
