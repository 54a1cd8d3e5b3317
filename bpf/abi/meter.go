package abi

import (
	"math"
	"sync/atomic"
)

// Values and bits of Meter.Owner. bpf/include/maps/abi_meter.h explains them, and the fields of the types here.
const (
	MeterFree    uint64 = 0
	MeterTaken   uint64 = 1
	MeterRetired uint64 = 2
	MeterOwned   uint64 = 4
	MeterAsleep  uint64 = 8
)

// MaxMeters is the largest useful size of the map meters, because a record has 16 bits for the index.
const MaxMeters = 1 << 16

// MeterNeverWake is the MeterUse.WakeAt of an agent that is awake.
const MeterNeverWake = math.MaxInt32

// A side has stalled if it has resent StallResent times, for StallNS, and the last segment has had no answer for
// StallAnswerNS.
const (
	StallResent   = 2
	StallNS       = 2_000_000_000
	StallAnswerNS = 500_000_000
)

// Amount counts packets, and their bytes from the IP header on.
type Amount struct{ Packets, Bytes uint64 }

// Meter counts the packets of one connection. Its arrays have an element for each side of the connection's record.
type Meter struct {
	Owner      atomic.Uint64
	Sent       [2]Amount
	Resent     [2]uint8
	Closed     [2]bool
	Acked      [2]uint16
	StalledNS  uint64 // on the boot clock, like the other times
	Holder     HolderID
	Client     uint8
	StallTaken bool
	Progressed bool
	_          uint8

	FirstResentNS [2]uint64
	LastResentNS  [2]uint64
	Opening       Report
	Taken         [2]Amount
	_             uint64
}

// MeterUse is the only element of the map meter_use.
type MeterUse struct {
	Length atomic.Uint32
	WakeAt atomic.Int32
	Used   atomic.Int32
	_      uint32
	Missed atomic.Uint64
	Held   [HolderSlots]atomic.Int32
}
