package flows

import (
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"unicode/utf8"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/internal/flows/flowpb"
	"github.com/varve-net/varve/internal/x/frame"
	"github.com/varve-net/varve/log"
)

// block holds the flows that were seen in a period.
type block struct {
	fromNS, toNS     int64
	gap              bool // nothing was recorded just before it
	lost, overflowed uint64
	flows            []Flow
	ending           ending
	lostTotal        uint64
	resumesNS        int64 // see [flowpb.Block]

	summed bool    // it belongs to a summary of format 2
	coarse bool    // it lacks something of its details that a verdict can depend on
	pieces []piece // its details

	// encoded is set until [block.load] has decoded the flows. encodedFlows is their number, unless they are packed.
	encoded      []byte
	encodedFlows int
	packed       bool
}

// ending says what happened after a block. The numbers are stored in files.
type ending uint32

const (
	endingUnknown ending = iota
	endingRunning
	endingStopped
)

// piece is a range of bytes in the segment with a name.
type piece struct {
	segment, from, to int64
	endNS             int64 // of its last block; only [series.summedUpTo] sets it
}

var (
	compressor = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<18))
	})
	decompressor = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderMaxMemory(maxBody), zstd.WithDecoderConcurrency(1))
	})
)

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
	pb := b.flowsProto()
	if b.summed {
		z, err := compressor()
		if err != nil {
			return nil, err
		}
		raw, err := proto.Marshal(pb)
		if err != nil {
			return nil, err
		}
		pb = &flowpb.Block{Packed: z.EncodeAll(raw, nil), Coarse: b.coarse, Summed: true}
	}
	for _, p := range b.pieces {
		pb.Pieces = append(pb.Pieces, &flowpb.Piece{Segment: p.segment, From: p.from, To: p.to})
	}
	pb.FromUnixNs, pb.ToUnixNs = b.fromNS, b.toNS
	pb.Gap, pb.Ending = b.gap, uint32(b.ending)
	pb.Lost, pb.LostTotal = b.lost, b.lostTotal
	pb.Overflowed, pb.ResumesUnixNs = b.overflowed, b.resumesNS
	return proto.Marshal(pb)
}

// flowsProto returns a message with only the flows of the block.
func (b *block) flowsProto() *flowpb.Block {
	var strings dictionary[string]
	var addrs dictionary[netip.Addr]
	pb := &flowpb.Block{Flows: make([]*flowpb.Flow, 0, len(b.flows))}
	for i := range b.flows {
		f := &b.flows[i]
		out := &flowpb.Flow{
			Source: addrs.add(f.Src), Destination: addrs.add(f.Dst),
			SourceName: strings.add(f.SrcName), DestinationName: strings.add(f.DstName),
			SourceIdentity: f.SrcIdentity, DestinationIdentity: f.DstIdentity,
			Protocol: uint32(f.Protocol), Port: uint32(f.Port), Verdict: uint32(f.Verdict), Reason: uint32(f.Reason), Direction: uint32(f.Direction),
			Row: f.Row, FirstNs: uint64(max(0, f.FirstNS-b.fromNS)), LastNs: uint64(max(0, f.LastNS-b.fromNS)), Count: f.Count,
			FirstRevision: uint64(f.FirstRevision), MoreRevisions: uint64(f.LastRevision - f.FirstRevision), Untracked: f.Untracked,
			Context: f.Context, Varies: uint32(f.Spread.Varies),
			SourceBits: uint32(f.Spread.SrcBits), DestinationBits: uint32(f.Spread.DstBits),
			FirstPort: uint32(f.Spread.FirstPort), LastPort: uint32(f.Spread.LastPort),
		}
		for _, name := range f.DstNames {
			out.DnsNames = append(out.DnsNames, strings.add(name))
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
		out.DialledService, out.DialledPort = strings.add(f.Dialled.Service), uint32(f.Dialled.Port)
		out.SourceZone, out.DestinationZone = strings.add(f.Zones.Src), strings.add(f.Zones.Dst)
		f.encodeReplies(out)
		f.Volume.encode(out)
		switch {
		case f.isTransfer():
			pb.Transfers = append(pb.Transfers, out)
		case f.isLate():
			pb.Late = append(pb.Late, out)
		default:
			pb.Flows = append(pb.Flows, out)
		}
	}
	for _, text := range strings.all {
		if !utf8.ValidString(text) { // protobuf would refuse the whole block
			text = string([]rune(text))
		}
		pb.Strings = append(pb.Strings, text)
	}
	for _, a := range addrs.all {
		pb.Addresses = append(pb.Addresses, a.AsSlice())
	}
	return pb
}

// decodeBlock reads the output of encode. It checks everything, because a file may be
// damaged.
func decodeBlock(raw []byte) (*block, error) {
	b, err := decodeHead(raw)
	if err != nil {
		return nil, err
	}
	return b, b.load()
}

// The large fields of a [flowpb.Block].
const (
	fieldStrings   = 6
	fieldAddresses = 7
	fieldFlows     = 8
	fieldPacked    = 11
	fieldLate      = 16
	fieldTransfers = 17
)

// isRowField reports whether a field of a [flowpb.Block] has flows.
func isRowField(field protowire.Number) bool {
	return field == fieldFlows || field == fieldLate || field == fieldTransfers
}

// decodeHead reads all of a block but its flows, which is much faster. The block refers to raw until it is loaded.
func decodeHead(raw []byte) (*block, error) {
	var head []byte
	flows := 0
	for rest := raw; len(rest) > 0; {
		field, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			return nil, protowire.ParseError(size)
		}
		if isRowField(field) {
			flows++
		} else if field != fieldStrings && field != fieldAddresses && field != fieldPacked {
			head = append(head, rest[:size]...)
		}
		rest = rest[size:]
	}
	pb := new(flowpb.Block)
	if err := proto.Unmarshal(head, pb); err != nil {
		return nil, err
	}
	b := &block{
		fromNS: pb.FromUnixNs, toNS: pb.ToUnixNs, gap: pb.Gap, ending: ending(pb.Ending), resumesNS: pb.ResumesUnixNs,
		lost: pb.Lost, lostTotal: pb.LostTotal, overflowed: pb.Overflowed,
		summed: pb.Summed, coarse: pb.Coarse, encoded: raw, encodedFlows: flows, packed: pb.Summed,
	}
	for _, p := range pb.Pieces {
		b.pieces = append(b.pieces, piece{segment: p.Segment, from: p.From, to: p.To})
	}
	return b, nil
}

// load decodes the flows, unless the block has them. The error is a [problemError].
func (b *block) load() error { return b.loadOf(nil) }

// loadOf is like load. If client is not nil, the block may lack the flows of other clients.
func (b *block) loadOf(client func(pod string) bool) error {
	if b.encoded == nil {
		return nil
	}
	raw, err := b.unpack()
	if client != nil {
		raw = flowsOfClient(raw, client)
	}
	pb := new(flowpb.Block)
	if err == nil {
		err = proto.Unmarshal(raw, pb)
	}
	if err == nil {
		err = b.setFlows(pb)
	}
	if err != nil {
		return &problemError{what: err.Error()}
	}
	return nil
}

// unpack returns the encoded message that has the flows of the block.
func (b *block) unpack() ([]byte, error) {
	if !b.packed {
		return b.encoded, nil
	}
	pb := new(flowpb.Block)
	if err := proto.Unmarshal(b.encoded, pb); err != nil {
		return nil, err
	}
	z, err := decompressor()
	if err != nil {
		return nil, err
	}
	raw, err := z.DecodeAll(pb.Packed, nil)
	if err != nil {
		return nil, err
	}
	inner, err := decodeHead(raw)
	if err != nil {
		return nil, err
	}
	if inner.encodedFlows > MaxSummaryFlows { // few bytes from another node must not fill the memory
		return nil, fmt.Errorf("a summary has %d rows", inner.encodedFlows)
	}
	return raw, nil
}

func (b *block) setFlows(pb *flowpb.Block) error {
	addrs := make([]netip.Addr, len(pb.Addresses)+1)
	for i, a := range pb.Addresses {
		var ok bool
		if addrs[i+1], ok = netip.AddrFromSlice(a); !ok {
			return fmt.Errorf("address %d has %d bytes", i, len(a))
		}
	}
	texts := append([]string{""}, pb.Strings...)
	rows := slices.Concat(pb.Flows, pb.Late, pb.Transfers)
	b.flows = make([]Flow, len(rows))
	for i, f := range rows {
		r := f.Request
		indexes := []uint32{
			f.SourceName, f.DestinationName, f.DialledService, f.SourceZone, f.DestinationZone,
			r.GetProtocol(), r.GetMethod(), r.GetPath(), r.GetHost(), r.GetRule(), r.GetProblem(),
		}
		for _, index := range slices.Concat(indexes, f.Rules, f.DnsNames) {
			if int(index) >= len(texts) {
				return fmt.Errorf("flow %d: string %d of %d", i, index, len(pb.Strings))
			}
		}
		if int(f.Source) >= len(addrs) || int(f.Destination) >= len(addrs) {
			return fmt.Errorf("flow %d: address %d or %d of %d", i, f.Source, f.Destination, len(pb.Addresses))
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
				Dialled: Dialled{texts[f.DialledService], uint16(f.DialledPort)},
			},
			Volume:    decodeVolume(f),
			Zones:     Zones{texts[f.SourceZone], texts[f.DestinationZone]},
			LatencyNS: int64(r.GetLatencyNs()),
			FirstNS:   b.fromNS + int64(f.FirstNs), LastNS: b.fromNS + int64(f.LastNs), Count: f.Count,
			FirstRevision: log.Revision(f.FirstRevision), LastRevision: log.Revision(f.FirstRevision + f.MoreRevisions),
			Context: f.Context,
			Spread:  Spread{Varies(f.Varies), uint8(f.SourceBits), uint8(f.DestinationBits), uint16(f.FirstPort), uint16(f.LastPort)},
		}
		b.flows[i].decodeReplies(f)
		for _, index := range f.DnsNames {
			b.flows[i].DstNames = append(b.flows[i].DstNames, texts[index])
		}
		for _, index := range f.Rules {
			b.flows[i].Rules = append(b.flows[i].Rules, texts[index])
		}
	}
	b.encoded, b.encodedFlows = nil, 0
	return nil
}

// A segment file consists of a header and frames:
//
//	header = magic "VARVEFLW" | version u32 | CRC32C of the 12 bytes before u32
//	frame  = a frame of package frame, with a flowpb.Block as its body
//
// Numbers are little-endian.
const (
	magic = "VARVEFLW"
	// version is that of details, and summaryVersion that of files with summed blocks.
	version        = 1
	summaryVersion = 2
	headerSize     = 16
	// maxBody limits the length that a damaged frame can claim. Real blocks are limited by
	// memory.
	maxBody = 64 << 20
)

func appendHeader(b []byte) []byte { return frame.AppendFileHeader(b, magic, version, nil) }

// headerFor returns the header of a file, which may have summed blocks or not.
func headerFor(summed bool) []byte {
	if summed {
		return frame.AppendFileHeader(nil, magic, summaryVersion, nil)
	}
	return appendHeader(nil)
}

// checkHeader returns an error for an invalid header.
func checkHeader(b []byte) error {
	switch v, _, problem := frame.ParseFileHeader(b, magic, headerSize); {
	case problem != "":
		return fmt.Errorf("not a flow segment: %s", problem)
	case v != version && v != summaryVersion:
		return fmt.Errorf("format %d: %w", v, log.ErrUpgradeNeeded)
	}
	return nil
}

func appendFrame(b, body []byte) []byte {
	return frame.Plain.End(append(frame.Begin(b), body...), len(b))
}
