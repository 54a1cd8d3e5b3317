//go:build linux

package doctor

import (
	"net"
	"slices"
	"testing"
)

func TestListenersAreThoseOfProc(t *testing.T) {
	for _, address := range []string{"127.0.0.1:0", "[::1]:0"} {
		l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		port := l.Addr().(*net.TCPAddr).AddrPort().Port()
		if got, want := sockets("tcp", port), socketsInProc("tcp", port); len(want) == 0 || !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", l.Addr(), got, want)
		}
		l.Close()
	}
}
