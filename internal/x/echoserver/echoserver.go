// Package echoserver has servers that send back what they receive, and their client. The demos run them in network namespaces,
// and the connectivity test in pods.
package echoserver

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"
)

// Server sends back everything that it receives.
type Server struct {
	addr  netip.AddrPort
	close func() error
	wg    sync.WaitGroup
}

// Addr returns the server's address.
func (s *Server) Addr() netip.AddrPort { return s.addr }

// Close stops the server, closes its connections, and waits for its goroutines.
func (s *Server) Close() error {
	err := s.close()
	s.wg.Wait()
	return err
}

// TCP serves a listener. If greeting is not nil, each client first gets the text that it returns.
func TCP(l *net.TCPListener, greeting func(client netip.AddrPort) string) *Server {
	var mu sync.Mutex
	conns := make(map[net.Conn]struct{})
	s := &Server{addr: l.Addr().(*net.TCPAddr).AddrPort()}
	s.close = func() error {
		err := l.Close()
		mu.Lock()
		defer mu.Unlock()
		for c := range conns {
			err = errors.Join(err, c.Close())
		}
		return err
	}
	s.wg.Go(func() {
		for {
			c, err := l.AcceptTCP()
			if err != nil {
				return
			}
			mu.Lock()
			conns[c] = struct{}{}
			mu.Unlock()
			s.wg.Go(func() {
				if greeting != nil {
					_, _ = io.WriteString(c, greeting(c.RemoteAddr().(*net.TCPAddr).AddrPort())) // the client sees an error
				}
				_, _ = io.Copy(c, c) // ends when the connection ends; the error does not matter
				mu.Lock()
				defer mu.Unlock()
				delete(conns, c)
				_ = c.Close() // the client has all that it waits for
			})
		}
	})
	return s
}

// UDP serves a socket. If the socket asks for the destinations of packets (IPV6_RECVPKTINFO), each answer comes from that address.
func UDP(c *net.UDPConn) *Server {
	s := &Server{addr: c.LocalAddr().(*net.UDPAddr).AddrPort(), close: c.Close}
	s.wg.Go(func() {
		buf, oob := make([]byte, 1<<16), make([]byte, 256)
		for {
			size, about, _, from, err := c.ReadMsgUDPAddrPort(buf, oob)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err == nil {
				// The control message with the packet's destination also sets the source of the answer.
				_, _, _ = c.WriteMsgUDPAddrPort(buf[:size], oob[:about], from) // the client sees a loss
			}
		}
	})
	return s
}

// writeLimit is how long a write to a connection may take.
const writeLimit = time.Minute

// RoundTrip sends a message over a connection to an echo server, and waits until it comes back. The timeout
// starts after the message was sent, so that a busy machine does not cause a wrong timeout. After a timeout,
// os.IsTimeout is true for the error.
func RoundTrip(c net.Conn, message string, timeout time.Duration) error {
	if err := c.SetWriteDeadline(time.Now().Add(writeLimit)); err != nil {
		return err
	}
	if _, err := io.WriteString(c, message); err != nil {
		return err
	}
	if err := c.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	buf := make([]byte, len(message))
	if _, err := io.ReadFull(c, buf); err != nil {
		return err
	}
	if string(buf) != message {
		return fmt.Errorf("sent %.80q, got %.80q back", message, buf)
	}
	return nil
}
