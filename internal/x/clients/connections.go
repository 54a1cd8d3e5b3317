package clients

import (
	"net"
	"sync"
)

// Connections limits the total number of connections to a server. If there are too many, the client with the
// most connections loses the one that was unused for the longest time. So no client can take all connections.
// The zero value is ready for use. It is safe for concurrent use.
type Connections[Client comparable] struct {
	mu   sync.Mutex
	all  map[net.Conn]*connection[Client]
	uses uint64
}

type connection[Client comparable] struct {
	client Client
	used   uint64 // number of its last use, in the order of all uses
}

// Add adds a connection of a client. If there are then more than most, it closes one.
func (s *Connections[Client]) Add(c net.Conn, client Client, most int) {
	if last := s.add(c, client, most); last != nil {
		last.Close()
	}
}

func (s *Connections[Client]) add(c net.Conn, client Client, most int) (last net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[net.Conn]*connection[Client]{}
	}
	if len(s.all) >= most {
		has := map[Client]int{}
		for _, x := range s.all {
			has[x.client]++
		}
		for other, x := range s.all {
			if y := s.all[last]; y == nil || has[x.client] > has[y.client] || has[x.client] == has[y.client] && x.used < y.used {
				last = other
			}
		}
		delete(s.all, last)
	}
	s.uses++
	s.all[c] = &connection[Client]{client, s.uses}
	return last
}

// Use records that a client has used a connection.
func (s *Connections[Client]) Use(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if x := s.all[c]; x != nil {
		s.uses++
		x.used = s.uses
	}
}

// Remove removes a connection that has ended.
func (s *Connections[Client]) Remove(c net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, c)
}
