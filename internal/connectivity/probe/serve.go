package probe

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/varve-net/varve/internal/x/echoserver"
)

// Port is where the pods of the test listen, with TCP and UDP.
const Port = 8080

// Server answers the probes TCP and UDP.
type Server struct{ TCP, UDP *echoserver.Server }

// Serve starts a server. It greets each TCP client with a line that has its own name and the client's address.
// The zero address means all addresses.
func Serve(name string, at netip.AddrPort) (Server, error) {
	listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return Server{}, err
	}
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return Server{}, errors.Join(err, listener.Close())
	}
	greeting := func(client netip.AddrPort) string { return fmt.Sprintln(name, client.Addr().Unmap()) }
	return Server{TCP: echoserver.TCP(listener, greeting), UDP: echoserver.UDP(socket)}, nil
}

// Close stops the server.
func (s Server) Close() error { return errors.Join(s.TCP.Close(), s.UDP.Close()) }
