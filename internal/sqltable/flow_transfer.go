package sqltable

import "github.com/varve-net/varve/internal/flows"

// FlowTransfer has the columns for what connections have carried. The volume is NULL unless it is known.
type FlowTransfer struct {
	Stalled         int64  `parquet:"stalled"`
	SentBytes       *int64 `parquet:"sent_bytes"`
	SentPackets     *int64 `parquet:"sent_packets"`
	ReceivedBytes   *int64 `parquet:"received_bytes"`
	ReceivedPackets *int64 `parquet:"received_packets"`
}

func transferOf(f *flows.Flow) FlowTransfer {
	t := FlowTransfer{Stalled: int64(f.Replies.Stalled.Count)}
	if v := f.Volume; v.Known() {
		t.SentBytes, t.SentPackets = new(int64(v.Sent.Bytes)), new(int64(v.Sent.Packets))
		t.ReceivedBytes, t.ReceivedPackets = new(int64(v.Received.Bytes)), new(int64(v.Received.Packets))
	}
	return t
}

func (t *FlowTransfer) add(other *FlowTransfer) {
	t.Stalled += other.Stalled
	t.SentBytes = sumOf(t.SentBytes, other.SentBytes)
	t.SentPackets = sumOf(t.SentPackets, other.SentPackets)
	t.ReceivedBytes = sumOf(t.ReceivedBytes, other.ReceivedBytes)
	t.ReceivedPackets = sumOf(t.ReceivedPackets, other.ReceivedPackets)
}

// sumOf skips NULL, as SQL's sum does.
func sumOf(a, b *int64) *int64 {
	switch {
	case a == nil:
		return b
	case b == nil:
		return a
	}
	return new(*a + *b)
}
