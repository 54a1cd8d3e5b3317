package port

import (
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

const MaxStrangers = maxAnonymous

// from returns a fake connection from an address.
type from struct {
	net.Conn
	addr string
}

func (f from) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(f.addr)) }

func open(s *anonymousConns, addr string) *conn {
	ours, _ := net.Pipe()
	c := newConn(from{ours, addr})
	s.add(c)
	return c
}

func isOpen(c *conn) bool {
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

func TestWhoFloodsGivesWay(t *testing.T) {
	var s anonymousConns
	defer s.close()
	first := open(&s, "192.0.2.1:1")
	var flood []*conn
	for range maxAnonymous {
		flood = append(flood, open(&s, "[2001:db8::1]:1"))
	}
	last := open(&s, "[2001:db8:0:1::1]:1")
	if !isOpen(first) || !isOpen(last) {
		t.Error("one of those who have one connection each had to give way")
	}
	if isOpen(flood[0]) || isOpen(flood[1]) || !isOpen(flood[2]) {
		t.Error("not the two oldest of the flood gave way")
	}
	s.remove(first)
	s.remove(first)
	if len(s.conns) != maxAnonymous-1 || len(s.networks) != 2 {
		t.Errorf("%d connections of %d networks are left", len(s.conns), len(s.networks))
	}
}

func TestStrangerHasLittleTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var s anonymousConns
		slow, known := open(&s, "192.0.2.1:1"), open(&s, "192.0.2.1:2")
		s.remove(known)
		time.Sleep(anonymousTimeout + time.Second) //nolint:forbidigo // the bubble's clock
		if isOpen(slow) || !isOpen(known) {
			t.Error("a stranger has for ever, or somebody known has not")
		}
	})
}
