package middleware

import "net"

// HideTLS hides that the connections use TLS. Otherwise package http would look for a function for their TLS
// protocol, instead of serving them.
func HideTLS(l net.Listener) net.Listener { return hideTLSListener{l} }

type hideTLSListener struct{ net.Listener }

func (l hideTLSListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return HiddenTLS{c}, nil
}

// HiddenTLS is a connection of a listener from [HideTLS].
type HiddenTLS struct{ net.Conn }
