package datapath

import (
	"time"

	"github.com/varve-net/varve/bpf/abi"
)

// Reading is what one connection has carried since its last Reading.
type Reading struct {
	// Opening is the event of its first packet. If the connection has got its meter later, the event has that time, no
	// peers and no endpoint, and does not tell of audit mode.
	Opening Event
	// Sent is from the client, and Received from the server.
	Sent, Received abi.Amount
	// SinceBoot is the time of the reading on the boot clock.
	SinceBoot time.Duration
	// StalledAt is the time on that clock at which the connection has stalled. Only one of its readings has it; else it is 0.
	StalledAt time.Duration
	// Resumed says that the connection works again after its stall.
	Resumed bool
}
