package nodes

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// forgetAfter is the silence that ends a series of calls. It is longer than two periods of callVotersEvery.
	forgetAfter = 25 * time.Second
	// maxSeries limits the memory that strangers can use, and the length of a message.
	maxSeries = 8
)

// twinCalls has the recent calls from or to some machines. The zero value is ready, and safe for concurrent use.
type twinCalls struct {
	mu     sync.Mutex
	series map[string]series // by the text that names the machine
}

type series struct {
	first, last time.Time
	count       int
}

func (c *twinCalls) add(machine string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget(now)
	s, known := c.series[machine]
	if !known {
		if len(c.series) == maxSeries {
			return
		}
		s.first = now
	}
	if c.series == nil {
		c.series = map[string]series{}
	}
	c.series[machine] = series{first: s.first, last: now, count: s.count + 1}
}

func (c *twinCalls) forget(now time.Time) {
	maps.DeleteFunc(c.series, func(_ string, s series) bool { return now.Sub(s.last) > forgetAfter })
}

// list names the machines with at least count calls, whose first and last call are at least span apart.
func (c *twinCalls) list(now time.Time, count int, span time.Duration) string {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forget(now)
	var machines []string
	for machine, s := range c.series {
		if s.count >= count && s.last.Sub(s.first) >= span {
			machines = append(machines, machine)
		}
	}
	slices.Sort(machines)
	return strings.Join(machines, ", ")
}
