package clustermesh

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/varve-net/varve/cluster/clusterset"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/component"
	"github.com/varve-net/varve/internal/x/clients"
	"github.com/varve-net/varve/internal/x/timing"
)

// This file is a DNS server for the names of services that clusters export.

type clustersetDNS struct {
	address string
	listen  net.ListenConfig
	view    func() fsm.View
	udp     net.PacketConn
	tcp     net.Listener
}

// Limits for clients.
const (
	clustersetStreams = 256 // connections over TCP at once
	clustersetWait    = 5 * time.Second
	maxDNSMessage     = 65535
	leastUDPSize      = 512 // bytes that every client accepts
	mostUDPSize       = 1232
)

var _ component.Starter = (*clustersetDNS)(nil)

// NewClusterSetDNS returns the part that answers at an address, over UDP and TCP.
func NewClusterSetDNS(address string, listen net.ListenConfig, view func() fsm.View) component.Component {
	return &clustersetDNS{address: address, listen: listen, view: view}
}

func (d *clustersetDNS) Start(ctx context.Context) error {
	udp, err := d.listen.ListenPacket(ctx, "udp", d.address)
	if err != nil {
		return fmt.Errorf("%w: clusterset-dns: %w", component.ErrConfig, err)
	}
	tcp, err := d.listen.Listen(ctx, "tcp", udp.LocalAddr().String())
	if err != nil {
		udp.Close()
		return fmt.Errorf("%w: clusterset-dns: %w", component.ErrConfig, err)
	}
	d.udp, d.tcp = udp, tcp
	return nil
}

func (d *clustersetDNS) Close() error {
	if d.udp != nil { // usually Run has closed them already
		d.udp.Close()
		d.tcp.Close()
	}
	return nil
}

// Run answers until ctx ends.
func (d *clustersetDNS) Run(ctx context.Context) error {
	defer context.AfterFunc(ctx, func() { d.Close() })()
	go d.runTCP(ctx)
	query := make([]byte, maxDNSMessage)
	for {
		n, from, err := d.udp.ReadFrom(query)
		if errors.Is(err, net.ErrClosed) {
			return nil
		}
		if err != nil {
			continue // an ICMP error for an earlier answer, whose client is gone
		}
		if answer := d.answer(query[:n], false); answer != nil {
			_, _ = d.udp.WriteTo(answer, from) // if it is lost, the client asks again
		}
	}
}

func (d *clustersetDNS) runTCP(ctx context.Context) {
	var open clients.Connections[netip.Addr]
	for {
		c, err := d.tcp.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			timing.Sleep(ctx, time.Millisecond) // usually the process is out of file descriptors
			continue
		}
		open.Add(c, c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr(), clustersetStreams)
		go func() {
			defer c.Close()
			defer open.Remove(c)
			defer context.AfterFunc(ctx, func() { c.Close() })()
			d.serve(c, func() { open.Use(c) })
		}()
	}
}

// serve answers the questions on one TCP connection, and calls asked for each question.
func (d *clustersetDNS) serve(c net.Conn, asked func()) {
	for {
		_ = c.SetDeadline(time.Now().Add(clustersetWait))
		var size [2]byte
		if _, err := io.ReadFull(c, size[:]); err != nil {
			return
		}
		query := make([]byte, binary.BigEndian.Uint16(size[:]))
		if _, err := io.ReadFull(c, query); err != nil {
			return
		}
		asked()
		answer := d.answer(query, true)
		if answer == nil {
			return
		}
		if _, err := c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(answer))), answer...)); err != nil {
			return
		}
	}
}

// answer returns nil if the message is not a question.
func (d *clustersetDNS) answer(query []byte, stream bool) []byte {
	var m dnsmessage.Message
	if err := m.Unpack(query); err != nil || m.Response || len(m.Questions) != 1 {
		return nil
	}
	size := leastUDPSize
	for _, r := range m.Additionals {
		if r.Header.Type == dnsmessage.TypeOPT {
			size = min(max(size, int(r.Header.Class)), mostUDPSize)
		}
	}
	if stream {
		size = maxDNSMessage
	}
	out, err := clusterset.Answer(d.view(), m.ID, m.RecursionDesired, m.Questions[0], size)
	if err != nil {
		return nil
	}
	return out
}
