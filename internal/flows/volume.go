package flows

import (
	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows/flowpb"
)

// Amount counts IP packets, and their bytes with the IP header.
type Amount struct{ Packets, Bytes uint64 }

// Volume is what connections have carried, as their client sees it.
type Volume struct{ Sent, Received Amount }

// Known reports whether anything was counted. The zero Volume does not say that nothing was sent: the recorder and
// earlier releases count nothing, and a later row may have the volume of a connection.
func (v Volume) Known() bool { return v != Volume{} }

// Bytes returns the bytes of both directions.
func (v Volume) Bytes() uint64 { return v.Sent.Bytes + v.Received.Bytes }

// Add adds the volume of other connections.
func (v *Volume) Add(other Volume) {
	v.Sent.add(other.Sent)
	v.Received.add(other.Received)
}

func (a *Amount) add(other Amount) {
	a.Packets += other.Packets
	a.Bytes += other.Bytes
}

// Proto converts the volume to the API's message. It returns nil if the volume is not known.
func (v Volume) Proto() *varvev1.Volume {
	if !v.Known() {
		return nil
	}
	return &varvev1.Volume{
		SentBytes: v.Sent.Bytes, SentPackets: v.Sent.Packets,
		ReceivedBytes: v.Received.Bytes, ReceivedPackets: v.Received.Packets,
	}
}

// VolumeOf is the inverse of [Volume.Proto].
func VolumeOf(v *varvev1.Volume) Volume {
	return Volume{Amount{v.GetSentPackets(), v.GetSentBytes()}, Amount{v.GetReceivedPackets(), v.GetReceivedBytes()}}
}

func (v Volume) encode(into *flowpb.Flow) {
	into.SentPackets, into.SentBytes = v.Sent.Packets, v.Sent.Bytes
	into.ReceivedPackets, into.ReceivedBytes = v.Received.Packets, v.Received.Bytes
}

func decodeVolume(from *flowpb.Flow) Volume {
	return Volume{Amount{from.SentPackets, from.SentBytes}, Amount{from.ReceivedPackets, from.ReceivedBytes}}
}
