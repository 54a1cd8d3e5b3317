// Package iproute tells varve's routes from those of other programs, and names routes in the words of ip(8).
package iproute

import (
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

var typeWords = map[int]string{
	unix.RTN_LOCAL: "local ", unix.RTN_BLACKHOLE: "blackhole ", unix.RTN_UNREACHABLE: "unreachable ",
	unix.RTN_PROHIBIT: "prohibit ", unix.RTN_THROW: "throw ",
}

// Words returns the arguments of `ip route del` for a listed route. device is the name of its interface, if it has one.
func Words(r netlink.Route, device string) string {
	words := typeWords[r.Type] + r.Dst.String()
	if r.Gw != nil {
		words += " via " + r.Gw.String()
	}
	if device != "" {
		words += " dev " + device
	}
	if r.Table != unix.RT_TABLE_MAIN {
		words += fmt.Sprint(" table ", r.Table)
	}
	if r.Priority != 0 {
		words += fmt.Sprint(" metric ", r.Priority)
	}
	return words
}
