package matrix

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// habit says when a long flow sends. Each flow sends before the event and after it.
type habit string

const (
	busy        habit = "busy" // also during the event
	slow        habit = "slow" // the same, with pauses that only an established connection outlasts
	idle        habit = "idle"
	unconnected habit = "unconnected" // idle, and its UDP socket has no peer
)

// fate is what has become of a long flow.
type fate string

const (
	continues fate = "continues" // the same backend answers, and sees the same source
	moves     fate = "moves"     // a backend answers, but for that backend it is a new flow
	ends      fate = "ends"      // the client gets an error
	hangs     fate = "hangs"     // neither an answer from a backend nor an error comes
	strays    fate = "strays"    // a container answers that is no backend
)

// longFlow is a client's socket that stays open during an event.
type longFlow struct {
	*trial
	habit  habit
	number int // among flows that are alike
	conn   net.Conn
	lines  *bufio.Reader
	asked  int

	first, last reply
	fate        fate
	err         error
}

// reply says which server has answered, and which source it has seen.
type reply struct{ server, source string }

func (f *longFlow) String() string {
	return fmt.Sprintf("%s (%s %d)", f.combination, f.habit, f.number)
}

func (f *longFlow) result() string {
	return fmt.Sprintf("it %s (first reply %v, last reply %v, error %v)", f.fate, f.first, f.last, f.err)
}

// openLongFlows opens a flow for each habit that the combination can have.
func (x *trial) openLongFlows() (flows []*longFlow) {
	habits, copies := []habit{busy, idle}, 1
	switch {
	case x.has(udp) && x.has(socketIP):
		habits = append(habits, unconnected)
	case x.has(tcp) && x.has(timePasses):
		habits = append(habits, slow)
	}
	if x.has(entryChanges) && x.has(outside) && x.has(loadBalancer) {
		copies = 8 // some for each backend
	}
	for _, h := range habits {
		for number := range copies {
			f := &longFlow{trial: x, habit: h, number: number}
			if err := f.open(); err != nil {
				x.Fatalf("%s does not work before the event: %v", f, err)
			}
			flows = append(flows, f)
		}
	}
	return flows
}

func (f *longFlow) open() (err error) {
	if to := f.target(f.port); f.habit == unconnected {
		f.conn, err = f.client.sendTo(f.Context(), to)
	} else {
		f.conn, err = f.client.dial(f.Context(), f.protocol(), to)
	}
	if err != nil {
		return err
	}
	f.lines = bufio.NewReader(f.conn)
	return errors.Join(stopKeepAlive(f.conn), f.greet())
}

// greet uses the flow before the event.
func (f *longFlow) greet() error {
	defer time.AfterFunc(*patience, func() { _ = f.conn.Close() }).Stop()
	err := f.ask()
	f.first = f.last
	return err
}

// stopKeepAlive makes an idle connection silent. By default, Go sends probes.
func stopKeepAlive(conn net.Conn) error {
	if c, ok := conn.(*net.TCPConn); ok {
		return c.SetKeepAlive(false)
	}
	return nil
}

// ask sends a number, and waits for the reply with that number.
func (f *longFlow) ask() (err error) {
	f.asked++
	question, prefix := fmt.Appendln(nil, f.asked), fmt.Sprint(f.asked, " ")
	var line []byte
	if f.has(udp) {
		line, err = askUDP(f.conn, question, func(got []byte) bool { return strings.HasPrefix(string(got), prefix) })
	} else if _, err = f.conn.Write(question); err == nil {
		line, err = f.lines.ReadBytes('\n')
	}
	if err == nil {
		_, err = fmt.Sscanf(string(line), prefix+"%s %s", &f.last.server, &f.last.source)
	}
	return err
}

// run uses the flow until its fate is known. over is closed when the event is in force.
func (f *longFlow) run(over <-chan struct{}) {
	pause := map[habit]time.Duration{busy: resendEvery, slow: otherLifetime + 2*time.Second}[f.habit]
	f.fate = continues
	//testwait:other the pauses are the traffic of the flow
	for during := true; ; {
		var next <-chan time.Time
		if pause > 0 {
			next = time.After(pause)
		}
		select {
		case <-next:
		case <-over:
			during, over, pause = false, nil, resendEvery
		case <-f.Context().Done():
			return
		}
		f.err = f.ask()
		awaitsDetour := errors.Is(f.err, unix.EPERM) // the agent changes netfilter just after the maps
		mayLose := (during || awaitsDetour) && f.has(udp) && f.hasGap()
		switch {
		case errors.Is(f.err, net.ErrClosed):
			f.fate = hangs
			return
		case f.err != nil && mayLose:
			continue
		case f.err != nil:
			f.fate = ends
			return
		case f.last.server == stranger:
			f.fate = strays
			return
		case f.last != f.first:
			f.fate = moves
		}
		// A proxy may end or move the UDP flows of a former backend a moment after it has changed the service.
		onFormerBackend := f.has(udp) && f.losesBackend() && f.last.server == f.first.server
		if !during && !onFormerBackend {
			return
		}
	}
}

// answer starts a server for TCP and UDP, until the trial ends. It replies to each line with that line, its
// name, and the source. It calls arrived for each connection and datagram.
func (x *trial) answer(at place, port uint16, name string, arrived func()) {
	replyTo := func(line string, from net.Addr) []byte { return fmt.Appendln(nil, strings.TrimSpace(line), name, from) }
	ctx := x.Context()
	datagrams, err := at.listenUDP(port)
	x.Must(err)
	x.Cleanup(func() { _ = datagrams.Close() })
	go func() {
		for line := make([]byte, 64); ; {
			size, from, err := datagrams.ReadFrom(line)
			if err != nil {
				return
			}
			arrived()
			_, _ = datagrams.WriteTo(replyTo(string(line[:size]), from), from) // the client sees a loss
		}
	}()
	listener, err := at.listenTCP(port)
	x.Must(err)
	x.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			arrived()
			go func() {
				defer conn.Close()
				defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
				for lines, err := bufio.NewScanner(conn), stopKeepAlive(conn); err == nil && lines.Scan(); {
					_, err = conn.Write(replyTo(lines.Text(), conn.RemoteAddr()))
				}
			}()
		}
	}()
}

// sendTo returns a UDP socket that names the destination in each datagram. It is closed when ctx ends.
func (p place) sendTo(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	file, err := p.socket(udp, to.Addr(), 0, func(int) error { return nil })
	if err != nil {
		return nil, err
	}
	defer file.Close()
	conn, err := net.FileConn(file)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	return unconnectedUDP{conn.(*net.UDPConn), to}, nil
}

type unconnectedUDP struct {
	*net.UDPConn
	to netip.AddrPort
}

func (c unconnectedUDP) Write(b []byte) (int, error) { return c.WriteToUDPAddrPort(b, c.to) }

// Read ignores datagrams from other sources, as a DNS client does.
func (c unconnectedUDP) Read(b []byte) (int, error) {
	for {
		if size, from, err := c.ReadFromUDPAddrPort(b); err != nil || from == c.to {
			return size, err
		}
	}
}
