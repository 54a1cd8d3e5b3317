package bpf

import (
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/varve-net/varve/bpf/abi"
)

// A read ends where the data from socket to socket ends. A receiver with edge-triggered epoll then needs another event
// for the data that came through the network stack.
func TestSockOpsWakes(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	onFastNode(t, 0, func(n *fastNode) {
		n.trust(t)
		client, server := n.connect(t, "tcp4", n.b.v4, n.pods[1])
		f, err := server.File()
		check(err)
		defer f.Close()
		socket := int(f.Fd())
		epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
		check(err)
		defer unix.Close(epoll)
		check(unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, socket, &unix.EpollEvent{Events: unix.EPOLLIN | unix.EPOLLET}))
		hasEvent := func(milliseconds int) bool {
			for {
				if n, err := unix.EpollWait(epoll, make([]unix.EpollEvent, 1), milliseconds); !errors.Is(err, unix.EINTR) {
					return n == 1
				}
			}
		}
		wake := func(exists bool) (rows int) {
			check(n.s.Wake(func(ifindex int, fn func() error) error {
				if !exists || ifindex != int(n.b.ifindex) {
					return nil
				}
				return n.pods[1].Do(fn)
			}))
			return len(keys[uint64](n.testbed, n.s.collection.Maps["behind"]))
		}
		read := func() {
			t.Helper()
			_, _, err := unix.Recvfrom(socket, make([]byte, 1), unix.MSG_DONTWAIT)
			check(err)
		}
		sendBothWays := func() {
			n.paths(t)
			for _, blocks := range []bool{false, true} { // a socket that blocks gets its data through the network stack
				check(unix.SetNonblock(socket, !blocks))
				_, err := client.Write([]byte("x"))
				check(err)
				if !hasEvent(int(patience.Milliseconds())) {
					t.Fatal("no data arrives")
				}
			}
			if p := n.paths(t); p[abi.PathSocket].Packets != 1 || p[abi.PathBlocks].Packets != 1 {
				t.Fatalf("messages went %v", p)
			}
			read()
		}

		sendBothWays()
		if hasEvent(0) {
			t.Log("this kernel gives an event by itself")
		}
		if rows := wake(true); !hasEvent(0) || rows != 1 {
			t.Errorf("data waits, but there is no event, or there are %d rows", rows)
		}
		read()
		if rows := wake(true); rows != 0 {
			t.Errorf("all is read, but there are %d rows", rows)
		}
		sendBothWays()
		if rows := wake(false); rows != 0 {
			t.Errorf("the socket is gone, but there are %d rows", rows)
		}
	})
}
