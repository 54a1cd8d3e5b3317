// Package clients limits how many connections each client of a server can have, so that others can still
// connect.
package clients

import (
	"net/netip"
	"sync"
)

// Count counts the connections of each client. Its zero value is ready for use. It is safe for concurrent
// use.
type Count struct {
	mu sync.Mutex
	of map[netip.Addr]int
}

// Enter counts a new connection of a client. It returns false if the client already has most connections.
func (c *Count) Enter(client netip.Addr, most int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[client] >= most {
		return false
	}
	if c.of == nil {
		c.of = map[netip.Addr]int{}
	}
	c.of[client]++
	return true
}

// Leave must be called when a connection ends for which Enter returned true.
func (c *Count) Leave(client netip.Addr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.of[client]--; c.of[client] == 0 {
		delete(c.of, client)
	}
}

// Clients returns the number of clients with connections.
func (c *Count) Clients() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.of)
}
