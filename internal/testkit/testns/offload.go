package testns

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// NoOffload makes the kernel compute checksums and cut segments before the interface gets a packet. Without that, a
// veth pair passes a wrong checksum, and a train of segments of any length.
func NoOffload(ns *NS, link string) error { return setFeature(ns, link, unix.ETHTOOL_STXCSUM, 0) }

// LikeNIC makes an end of a veth pair behave like the NIC at a wire: [NoOffload], and GRO joins what arrives.
func LikeNIC(ns *NS, link string) error {
	return errors.Join(NoOffload(ns, link), setFeature(ns, link, unix.ETHTOOL_SGRO, 1))
}

func setFeature(ns *NS, link string, command, value uint32) error {
	feature := struct{ command, value uint32 }{command, value}
	request := struct {
		name [unix.IFNAMSIZ]byte
		data unsafe.Pointer
		_    [16]byte
	}{data: unsafe.Pointer(&feature)}
	copy(request.name[:unix.IFNAMSIZ-1], link)
	return ns.Do(func() error {
		fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), unix.SIOCETHTOOL, uintptr(unsafe.Pointer(&request)))
		if errno != 0 {
			return fmt.Errorf("ethtool command %#x for %s: %w", command, link, errno)
		}
		return nil
	})
}
