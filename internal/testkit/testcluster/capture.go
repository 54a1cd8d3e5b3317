package testcluster

import (
	"errors"
	"fmt"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// captureBuffer holds what passes while a busy machine does not let the test read.
const captureBuffer = 64 << 20

// Capture gives see each Ethernet frame that the machine sends or gets, as the switch sees it, until
// stop. That is an error if one was missed.
func (m *Machine) Capture(see func(frame []byte)) (stop func() error, err error) {
	var fd int
	err = m.cluster.Switch().Do(func() (err error) {
		port, err := net.InterfaceByName(m.Port())
		if err != nil {
			return err
		}
		if fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0); err != nil {
			return err
		}
		err = errors.Join(unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, captureBuffer),
			unix.Bind(fd, &unix.SockaddrLinklayer{Protocol: unix.ETH_P_ALL << 8, Ifindex: port.Index})) // in network byte order
		if err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("capture of machine %s: %w", m.Name, err)
	}
	socket := os.NewFile(uintptr(fd), "capture")
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for frame := make([]byte, 1<<18); ; {
			n, err := socket.Read(frame)
			if err != nil {
				return
			}
			see(frame[:n])
		}
	}()
	return func() error {
		seen, err := unix.GetsockoptTpacketStats(fd, unix.SOL_PACKET, unix.PACKET_STATISTICS)
		err = errors.Join(err, socket.Close())
		<-ended
		if err == nil && seen.Drops > 0 {
			err = fmt.Errorf("capture of machine %s: %d frames were missed", m.Name, seen.Drops)
		}
		return err
	}, nil
}
