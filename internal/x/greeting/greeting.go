// Package greeting lets NATS clients share a node's port with clients that begin with TLS (ADR 99). A NATS client
// waits for the server's first line, so the port sends that line to each client that stays silent.
package greeting

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"time"
)

// Line tells a NATS client to begin the TLS handshake. Strangers see it, so it says nothing about the node. nats.js needs a
// version; this one is the first of nats-server with headers. Never change the Line: Skip of older releases compares it.
const Line = `INFO {"version":"2.2.0","proto":1,"headers":true,"max_payload":1048576,"tls_required":true,"tls_verify":true}` + "\r\n"

// Delay is how long a client must be silent to count as a NATS client. nats.go gives up after two seconds.
const Delay = time.Second

// Await waits for a client's first byte. It returns a connection from which that byte can still be read, and whether
// the client stayed silent for the Delay.
func Await(c net.Conn) (_ net.Conn, silent bool, err error) {
	first := make([]byte, 1)
	// If this process stalls, the deadline can pass before it reads what has arrived. The second read finds that.
	for _, limit := range []time.Duration{Delay, 20 * time.Millisecond} {
		if err := c.SetReadDeadline(time.Now().Add(limit)); err != nil {
			return nil, false, err
		}
		if _, err = io.ReadFull(c, first); !errors.Is(err, os.ErrDeadlineExceeded) {
			break
		}
	}
	silent = errors.Is(err, os.ErrDeadlineExceeded)
	if silent {
		first = nil
	} else if err != nil {
		return nil, false, err
	}
	return &rewound{c, first}, silent, c.SetReadDeadline(time.Time{})
}

// rewound is a connection with bytes that were read too early.
type rewound struct {
	net.Conn
	unread []byte
}

func (c *rewound) Read(p []byte) (int, error) {
	if len(c.unread) == 0 {
		return c.Conn.Read(p)
	}
	n := copy(p, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// Skip returns a client's connection that drops the Line. A TLS client gets the Line if its first packet is late.
func Skip(c net.Conn) net.Conn { return &skipping{rewound: rewound{Conn: c}} }

type skipping struct {
	rewound
	checked bool
}

func (c *skipping) Read(p []byte) (int, error) {
	for !c.checked {
		// No TLS record begins like the Line, so the first byte usually decides.
		next := make([]byte, 1)
		if _, err := io.ReadFull(c.Conn, next); err != nil {
			return 0, err
		}
		c.unread = append(c.unread, next...)
		if string(c.unread) == Line {
			c.unread = nil
		}
		c.checked = c.unread == nil || !bytes.HasPrefix([]byte(Line), c.unread)
	}
	return c.rewound.Read(p)
}
