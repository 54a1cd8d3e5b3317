package proxy

import (
	"sync/atomic"
	"time"
)

const (
	// firstStartLimit is how long after the agent's start new rules wait for its proxy.
	firstStartLimit = 10 * time.Second
	// firstStartPoll is how often they are offered meanwhile.
	firstStartPoll = 10 * time.Millisecond
)

// firstStart is the time from the agent's start until its own proxy has answered, or has ended.
type firstStart struct{ began atomic.Pointer[time.Time] }

func (f *firstStart) begin() { f.began.Store(new(time.Now())) }

func (f *firstStart) end() { f.began.Store(nil) }

func (f *firstStart) underWay() bool {
	began := f.began.Load()
	return began != nil && time.Since(*began) < firstStartLimit
}
