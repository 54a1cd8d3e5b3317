package clients

import (
	"net"
	"testing"
)

// held is a client's connection, used only for the test.
type held struct {
	net.Conn
	closed bool
}

func (h *held) Close() error {
	h.closed = true
	return nil
}

// Clients that connect again and again must displace each other's connections, and not those of clients with
// few.
func TestConnections(t *testing.T) {
	const most, clients = 64, 16
	var s Connections[int]
	var greedy []*held
	open := func() (n int) {
		for _, x := range greedy {
			if !x.closed {
				n++
			}
		}
		return n
	}
	modest := new(held)
	s.Add(modest, clients, most)
	for i := range 10 * most {
		greedy = append(greedy, new(held))
		s.Add(greedy[i], i%clients, most)
		s.Use(greedy[0])
	}
	if modest.closed || open() != most-1 {
		t.Errorf("the modest client lost his connection: %t; the greedy ones have %d", modest.closed, open())
	}
	if greedy[0].closed || !greedy[1].closed {
		t.Error("a connection that is in use gave way, not one that is idle")
	}
	s.Remove(modest)
	s.Add(new(held), clients, most)
	if open() != most-1 {
		t.Error("somebody lost a connection though there was room")
	}
}
