//go:build apiserver

package linux

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// player plays all ends of a conversation on one cluster.
type player struct {
	*conversation
	stock     map[place][]*socket // unused sockets
	listeners [2]*socket
	arrivals  chan arrival
	ends      []ends                    // of each line
	closed    map[netip.AddrPort]uint16 // the sources that a burst has had, with the client's own port
	serial    uint64
	hasLost   bool         // a datagram of a server
	deadline  time.Time    // of the step
	used      [2]time.Time // when each line had its last step
}

// ends are the sockets of a line.
type ends struct {
	client *socket
	arrival
}

// arrival is a connection or a datagram that a server has got.
type arrival struct {
	server int
	socket *socket
	from   netip.AddrPort
	data   []byte
}

// seen is what the programs have seen of a step.
type seen struct {
	err      error
	server   int            // which one has got it
	source   netip.AddrPort // of the client, as the server sees it
	stranger netip.AddrPort // the client's peer, unless that is what it has dialled
	reused   int            // connections with the source of another one, which the server still has in TIME_WAIT
}

func (s seen) String() string {
	if s.err != nil {
		return s.err.Error()
	}
	return fmt.Sprintf("server %d, source %v, unexpected peer %v, %d reused ports", s.server, s.source, s.stranger, s.reused)
}

func (s seen) hangs() bool { return errors.Is(s.err, os.ErrDeadlineExceeded) }

var (
	errNotOpen = errors.New("the line is not open")
	errDamaged = errors.New("other data arrives")
)

func newPlayer(c *conversation) *player {
	return &player{
		conversation: c, stock: map[place][]*socket{}, arrivals: make(chan arrival, 64),
		ends: make([]ends, len(c.lines)), closed: map[netip.AddrPort]uint16{},
	}
}

// needs returns how many sockets the conversation needs at a place.
func (c *conversation) needs(at place) (sockets int) {
	for _, server := range c.servers {
		if server == at {
			sockets++
		}
	}
	for _, s := range c.steps {
		switch from := c.lines[s.line].from; {
		case s.act == opens && from == at, s.act == rivalCalls && c.caller() == at:
			sockets++
		case s.act == bursts && from == at:
			sockets += burstSize
		}
	}
	return sockets
}

// caller is the pod of the step rivalCalls. It is on the node that the client dials.
func (c *conversation) caller() place {
	if (place{node, 1}).has(c.dialled(c.lines[0].way).Addr(), c.family) {
		return place{rival, 1}
	}
	return place{rival, 2}
}

func (p *player) take(at place) *socket {
	s := p.stock[at][0]
	p.stock[at] = p.stock[at][1:]
	return s
}

// listen starts the servers. They end when their sockets are closed.
func (p *player) listen(ctx context.Context) error {
	for i, at := range p.servers {
		s, addr := p.take(at), p.server(i)
		if at.isPod() { // it may not have its address yet
			addr = netip.AddrPortFrom(p.family.of("0.0.0.0", "::"), addr.Port())
		}
		err := s.bind(addr, false)
		if err == nil && !p.udp {
			err = s.call(func(fd int) error { return unix.Listen(fd, 16) })
		}
		if err != nil {
			return fmt.Errorf("listen at %s: %w", addr, err)
		}
		p.listeners[i] = s
		go p.serve(ctx, i)
	}
	return nil
}

func (p *player) serve(ctx context.Context, server int) {
	for {
		var err error
		a := arrival{server: server, socket: p.listeners[server]}
		if p.udp {
			a.data, a.from, err = a.socket.receiveDatagram(time.Time{})
		} else {
			a.socket, a.from, err = a.socket.accept()
		}
		if err != nil {
			return
		}
		select {
		case p.arrivals <- a:
		case <-ctx.Done():
			return
		}
	}
}

// next waits until a server gets a datagram, or for nil a connection. It skips those of earlier steps.
func (p *player) next(data []byte) (arrival, error) {
	late := time.After(time.Until(p.deadline))
	for {
		select {
		case a := <-p.arrivals:
			if bytes.Equal(a.data, data) {
				return a, nil
			}
		case <-late:
			return arrival{}, os.ErrDeadlineExceeded
		}
	}
}

// serialBytes is the shortest message.
const serialBytes = 8

// message returns data that no other step has.
func (p *player) message(size int) []byte {
	p.serial++
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, p.serial), size/serialBytes)
}

// play takes a step, and waits so long for its result.
func (p *player) play(s step, patience time.Duration) seen {
	p.deadline = time.Now().Add(patience)
	l, e := p.lines[s.line], &p.ends[s.line]
	switch {
	case s.act == opens:
		return p.open(l, e)
	case s.act == bursts:
		return p.burst(l, patience)
	case e.client == nil:
		return seen{err: errNotOpen}
	case p.udp:
		return p.playDatagram(s, l, e)
	}
	err := p.playSegment(s, e)
	if err != nil { // a program would give up
		_ = errors.Join(e.client.reset(), e.socket.reset()) // one may be closed already
		*e = ends{}
	}
	return seen{err: err}
}

func (p *player) open(l line, e *ends) seen {
	*e = ends{}
	if l.shared {
		e.client = p.ends[0].client
		return seen{}
	}
	for len(p.arrivals) > 0 { // of a step that has given up
		<-p.arrivals
	}
	var err error
	s, to := p.take(l.from), p.dialled(l.way)
	if p.bound(l).IsValid() {
		err = s.bind(p.bound(l), !p.udp)
	}
	if err == nil && !l.unconnected {
		err = s.connect(to, p.deadline)
	}
	if err == nil && !p.udp {
		e.arrival, err = p.next(nil)
	}
	if err != nil {
		return seen{err: errors.Join(err, s.Close())}
	}
	e.client = s
	if l.unconnected {
		return seen{}
	}
	return seen{server: e.server, source: e.from, stranger: unless(to, s.name(unix.Getpeername))}
}

func unless(expected, got netip.AddrPort) netip.AddrPort {
	if got == expected {
		return netip.AddrPort{}
	}
	return got
}

func (p *player) playDatagram(s step, l line, e *ends) seen {
	data, dialled := p.message(max(s.bytes, serialBytes)), p.dialled(l.way)
	switch {
	case s.act == asks || s.act == insists:
		var to netip.AddrPort
		if l.unconnected {
			to = dialled
		}
		if err := e.client.sendDatagram(data, to); err != nil {
			return seen{err: err}
		}
		a, err := p.next(data)
		if err == nil {
			e.arrival = a
		}
		return seen{err: err, server: a.server, source: a.from}
	case e.socket == nil:
		return seen{err: errNotOpen}
	case s.act == rivalCalls:
		return p.callClient(e.client, dialled.Port(), data)
	}
	from, err := p.deliver(e.socket, e.from, e.client, data)
	return seen{err: err, server: e.server, stranger: unless(dialled, from)}
}

// deliver sends a datagram to an address, and returns the sender that another socket sees.
func (p *player) deliver(sender *socket, to netip.AddrPort, receiver *socket, data []byte) (netip.AddrPort, error) {
	_ = receiver.call(takeError) // it is about an earlier datagram
	err := sender.sendDatagram(data, to)
	for err == nil {
		got, from, failed := receiver.receiveDatagram(p.deadline)
		if bytes.Equal(got, data) {
			return from, nil
		}
		err = failed
	}
	return netip.AddrPort{}, err
}

// callClient lets a pod ask the client from a port, and lets the client answer. SIP and IKE use one port at all ends.
func (p *player) callClient(called *socket, port uint16, data []byte) seen {
	caller := p.take(p.caller())
	if err := caller.bind(netip.AddrPortFrom(p.family.of("0.0.0.0", "::"), port), false); err != nil {
		return seen{err: err}
	}
	to := netip.AddrPortFrom(p.lines[0].from.addr(p.family), called.name(unix.Getsockname).Port())
	source, err := p.deliver(caller, to, called, data)
	if err != nil {
		return seen{err: err}
	}
	from, err := p.deliver(called, source, caller, data)
	return seen{err: err, stranger: unless(to, from)}
}

func (p *player) playSegment(s step, e *ends) error {
	switch s.act {
	case asks:
		return p.stream(e.client, e.socket, p.message(s.bytes))
	case tells:
		return p.stream(e.socket, e.client, p.message(s.bytes))
	case clientShuts:
		return cmp.Or(e.client.shutdown(), p.readEnd(e.socket))
	case serverShuts:
		return cmp.Or(e.socket.shutdown(), p.readEnd(e.client))
	case clientCloses:
		return cmp.Or(e.client.Close(), p.readEnd(e.socket), e.socket.Close())
	case serverCloses:
		return cmp.Or(e.socket.Close(), p.readEnd(e.client), e.client.Close())
	}
	return cmp.Or(e.client.reset(), p.readEnd(e.socket), e.socket.Close())
}

// readEnd waits for a FIN or a RST.
func (p *player) readEnd(s *socket) error {
	if err := s.SetReadDeadline(p.deadline); err != nil {
		return err
	}
	_, err := s.Read(make([]byte, 1))
	if errors.Is(err, io.EOF) || errors.Is(err, unix.ECONNRESET) {
		return nil
	}
	return cmp.Or(err, errDamaged)
}

// stream sends data. It ends at once if the sender gets an error.
func (p *player) stream(sender, receiver *socket, data []byte) error {
	if err := errors.Join(sender.SetDeadline(p.deadline), receiver.SetDeadline(p.deadline)); err != nil {
		return err
	}
	results := make(chan error, 2)
	go func() {
		got := make([]byte, len(data))
		_, err := io.ReadFull(receiver, got)
		if err == nil && !bytes.Equal(got, data) {
			err = errDamaged
		}
		results <- err
	}()
	go func() {
		_, err := sender.Write(data)
		results <- err
	}()
	for pending := 2; pending > 0; pending-- {
		if err := resultOrError(results, sender); err != nil {
			return err
		}
	}
	return nil
}

// resultOrError returns the next result, or an error that a socket gets before. Reading that socket would take the data
// of the next step.
func resultOrError(results <-chan error, s *socket) error {
	looks := time.NewTicker(200 * time.Millisecond)
	defer looks.Stop()
	for {
		select {
		case err := <-results:
			return err
		case <-looks.C:
			err := s.call(func(fd int) error {
				if _, err := unix.Getpeername(fd); err != nil { // else it is only a soft error, from ICMP
					return takeError(fd)
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
	}
}

func (p *player) burst(l line, patience time.Duration) (all seen) {
	for range burstSize {
		p.deadline = time.Now().Add(patience)
		var e ends
		one := p.open(l, &e)
		if one.err != nil {
			return one
		}
		own := e.client.name(unix.Getsockname).Port()
		before, had := p.closed[e.from]
		if had && before != own {
			all.reused++
		}
		p.closed[e.from] = own
		if err := p.playSegment(step{act: serverCloses}, &e); err != nil {
			return seen{err: err}
		}
	}
	return all
}
