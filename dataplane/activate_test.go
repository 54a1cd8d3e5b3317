package dataplane

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

// The kernel starts a host side in the background. That takes longest when many containers start at once.
func TestFirstPacketAfterActivateArrives(t *testing.T) {
	t.Parallel()
	w := newNode(t, nil)
	names := strings.Fields("a b c d e f g h i j k l m n o p")
	w.add(names...)
	w.apply(everything(names...)...)
	sender := w.listenUDP(w.node.Do)
	receivers := make(map[*pod]*net.UDPConn)
	for _, p := range w.pods {
		receivers[p] = w.listenUDP(p.ns.Do)
	}
	var starts errgroup.Group
	for p, receiver := range receivers {
		starts.Go(func() error {
			if err := w.ActivateInterface(t.Context(), p.spec); err != nil {
				return err
			}
			port := netip.MustParseAddrPort(receiver.LocalAddr().String()).Port()
			if _, err := sender.WriteToUDPAddrPort([]byte("x"), netip.AddrPortFrom(p.spec.IPv4, port)); err != nil {
				return err
			}
			if err := receiver.SetReadDeadline(time.Now().Add(patience)); err != nil {
				return err
			}
			if _, err := receiver.Read(make([]byte, 1)); err != nil {
				return fmt.Errorf("the first packet to %s is lost: %w", p.name, err)
			}
			return nil
		})
	}
	w.check(starts.Wait())
}

// listenUDP opens a socket in a namespace.
func (w *testNode) listenUDP(inNamespace func(func() error) error) (conn *net.UDPConn) {
	w.t.Helper()
	w.check(inNamespace(func() (err error) {
		conn, err = net.ListenUDP("udp4", nil)
		return err
	}))
	w.t.Cleanup(func() { w.check(conn.Close()) })
	return conn
}
