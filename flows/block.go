package flows

import (
	"fmt"
	"math"
	"net/netip"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/flows/flowpb"
	"github.com/varve-net/varve/internal/frame"
	"github.com/varve-net/varve/log"
)

// block holds the flows that were seen in a period.
type block struct {
	fromNS, toNS     int64
	gap              bool // nothing was recorded just before it
	lost, overflowed uint64
	flows            []Flow
}

// dictionary collects distinct values in a list and refers to them by index + 1.
type dictionary[T comparable] struct {
	index map[T]uint32
	all   []T
}

func (d *dictionary[T]) add(v T) uint32 {
	var none T
	if v == none {
		return 0
	}
	if i, ok := d.index[v]; ok {
		return i
	}
	if d.index == nil {
		d.index = map[T]uint32{}
	}
	d.all = append(d.all, v)
	d.index[v] = uint32(len(d.all))
	return uint32(len(d.all))
}

func (b *block) encode() ([]byte, error) {
	var strings dictionary[string]
	var addrs dictionary[netip.Addr]
	pb := &flowpb.Block{FromUnixNs: b.fromNS, ToUnixNs: b.toNS, Gap: b.gap, Lost: b.lost, Overflowed: b.overflowed}
	pb.Flows = make([]*flowpb.Flow, 0, len(b.flows))
	for i := range b.flows {
		f := &b.flows[i]
		out := &flowpb.Flow{
			Source: addrs.add(f.Src), Destination: addrs.add(f.Dst),
			SourceName: strings.add(f.SrcName), DestinationName: strings.add(f.DstName),
			SourceIdentity: f.SrcIdentity, DestinationIdentity: f.DstIdentity,
			Protocol: uint32(f.Protocol), Port: uint32(f.Port), Verdict: uint32(f.Verdict), Reason: uint32(f.Reason), Direction: uint32(f.Direction),
			Row: f.Row, FirstNs: uint64(max(0, f.FirstNS-b.fromNS)), LastNs: uint64(max(0, f.LastNS-b.fromNS)), Count: f.Count,
			FirstRevision: uint64(f.FirstRevision), MoreRevisions: uint64(f.LastRevision - f.FirstRevision), Untracked: f.Untracked,
		}
		for _, r := range f.Rules {
			out.Rules = append(out.Rules, strings.add(r))
		}
		if r := &f.Request; r.Protocol != "" {
			out.Request = &flowpb.Request{
				Protocol: strings.add(r.Protocol), Method: strings.add(r.Method), Path: strings.add(r.Path), Host: strings.add(r.Host), Status: uint32(r.Status),
				Rule: strings.add(r.Rule), Problem: strings.add(r.Problem), LatencyNs: uint64(max(0, f.LatencyNS)),
				QueryType: uint32(r.QueryType), Rcode: uint32(r.RCode), QueryString: uint32(r.Query),
			}
		}
		pb.Flows = append(pb.Flows, out)
	}
	pb.Strings = strings.all
	for _, a := range addrs.all {
		pb.Addresses = append(pb.Addresses, a.AsSlice())
	}
	return proto.Marshal(pb)
}

// decodeBlock reads the output of encode. It checks everything, because a file may be
// damaged.
func decodeBlock(raw []byte) (*block, error) {
	pb := new(flowpb.Block)
	if err := proto.Unmarshal(raw, pb); err != nil {
		return nil, err
	}
	addrs := make([]netip.Addr, len(pb.Addresses)+1)
	for i, a := range pb.Addresses {
		var ok bool
		if addrs[i+1], ok = netip.AddrFromSlice(a); !ok {
			return nil, fmt.Errorf("address %d has %d bytes", i, len(a))
		}
	}
	texts := append([]string{""}, pb.Strings...)
	b := &block{fromNS: pb.FromUnixNs, toNS: pb.ToUnixNs, gap: pb.Gap, lost: pb.Lost, overflowed: pb.Overflowed, flows: make([]Flow, len(pb.Flows))}
	for i, f := range pb.Flows {
		r := f.Request
		for _, index := range append([]uint32{f.SourceName, f.DestinationName, r.GetProtocol(), r.GetMethod(), r.GetPath(), r.GetHost(), r.GetRule(), r.GetProblem()}, f.Rules...) {
			if int(index) >= len(texts) {
				return nil, fmt.Errorf("flow %d: string %d of %d", i, index, len(pb.Strings))
			}
		}
		if int(f.Source) >= len(addrs) || int(f.Destination) >= len(addrs) {
			return nil, fmt.Errorf("flow %d: address %d or %d of %d", i, f.Source, f.Destination, len(pb.Addresses))
		}
		b.flows[i] = Flow{
			Key: Key{
				Src: addrs[f.Source], Dst: addrs[f.Destination], SrcName: texts[f.SourceName], DstName: texts[f.DestinationName],
				SrcIdentity: f.SourceIdentity, DstIdentity: f.DestinationIdentity, Protocol: uint8(f.Protocol), Port: uint16(f.Port),
				Verdict: Verdict(f.Verdict), Reason: abi.Reason(f.Reason), Direction: abi.Direction(f.Direction), Row: f.Row, Untracked: f.Untracked,
				Request: Request{
					Protocol: texts[r.GetProtocol()], Method: texts[r.GetMethod()], Path: texts[r.GetPath()], Host: texts[r.GetHost()], Status: uint16(r.GetStatus()),
					Rule: texts[r.GetRule()], Problem: texts[r.GetProblem()], QueryType: uint16(r.GetQueryType()), RCode: uint16(r.GetRcode()),
					Query: Query(r.GetQueryString()),
				},
			},
			LatencyNS: int64(r.GetLatencyNs()),
			FirstNS:   b.fromNS + int64(f.FirstNs), LastNS: b.fromNS + int64(f.LastNs), Count: f.Count,
			FirstRevision: log.Revision(f.FirstRevision), LastRevision: log.Revision(f.FirstRevision + f.MoreRevisions),
		}
		for _, index := range f.Rules {
			b.flows[i].Rules = append(b.flows[i].Rules, texts[index])
		}
	}
	return b, nil
}

// blockSpan reads the period of a block without decoding the rest. It returns zeros for
// invalid data, which decodeBlock then reports.
func blockSpan(raw []byte) (fromNS, toNS int64) {
	for range 2 {
		num, typ, n := protowire.ConsumeTag(raw)
		if n < 0 || num > 2 || typ != protowire.VarintType {
			return math.MinInt64, math.MaxInt64
		}
		v, m := protowire.ConsumeVarint(raw[n:])
		if m < 0 {
			return math.MinInt64, math.MaxInt64
		}
		if raw = raw[n+m:]; num == 1 {
			fromNS = int64(v)
		} else {
			toNS = int64(v)
		}
	}
	return fromNS, toNS
}

// A segment file consists of a header and frames:
//
//	header = magic "VARVEFLW" | version u32 | CRC32C of the 12 bytes before u32
//	frame  = a frame of package frame, with a flowpb.Block as its body
//
// Numbers are little-endian.
const (
	magic      = "VARVEFLW"
	version    = 1
	headerSize = 16
	// maxBody limits the length that a damaged frame can claim. Real blocks are limited by
	// memory.
	maxBody = 64 << 20
)

func appendHeader(b []byte) []byte { return frame.AppendFileHeader(b, magic, version, nil) }

// checkHeader returns an error for an invalid header.
func checkHeader(b []byte) error {
	switch v, _, problem := frame.ParseFileHeader(b, magic, headerSize); {
	case problem != "":
		return fmt.Errorf("not a flow segment: %s", problem)
	case v != version:
		return fmt.Errorf("format %d: %w", v, log.ErrUpgradeNeeded)
	}
	return nil
}

func appendFrame(b, body []byte) []byte {
	return frame.Plain.End(append(frame.Begin(b), body...), len(b))
}
