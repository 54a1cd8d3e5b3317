package connectivity

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/varve-net/varve/internal/x/echoserver"
)

// ProbePort is where the pods of the test listen, with TCP and UDP.
const ProbePort = 8080

// ProbeServer answers the probes TCP and UDP.
type ProbeServer struct{ TCP, UDP *echoserver.Server }

// ServeProbes starts a server. It greets each TCP client with a line that has its own name and the client's address.
// The zero address means all addresses.
func ServeProbes(name string, at netip.AddrPort) (ProbeServer, error) {
	listener, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return ProbeServer{}, err
	}
	socket, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return ProbeServer{}, errors.Join(err, listener.Close())
	}
	greeting := func(client netip.AddrPort) string { return fmt.Sprintln(name, client.Addr().Unmap()) }
	return ProbeServer{TCP: echoserver.TCP(listener, greeting), UDP: echoserver.UDP(socket)}, nil
}

// Close stops the server.
func (s ProbeServer) Close() error { return errors.Join(s.TCP.Close(), s.UDP.Close()) }
