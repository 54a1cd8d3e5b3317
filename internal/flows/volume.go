package flows

import "github.com/varve-net/varve/internal/flows/flowpb"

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

func (v Volume) encode(into *flowpb.Flow) {
	into.SentPackets, into.SentBytes = v.Sent.Packets, v.Sent.Bytes
	into.ReceivedPackets, into.ReceivedBytes = v.Received.Packets, v.Received.Bytes
}

func decodeVolume(from *flowpb.Flow) Volume {
	return Volume{Amount{from.SentPackets, from.SentBytes}, Amount{from.ReceivedPackets, from.ReceivedBytes}}
}
