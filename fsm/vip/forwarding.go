package vip

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// AnnotationForwardingMode takes the place of the nodes' modes for one service: ModeDSR or ModeSNAT.
const AnnotationForwardingMode = "service.cilium.io/forwarding-mode"

// How a node forwards clients from outside to backends on other nodes. The log has no text for ModeSNAT.
const (
	ModeSNAT   = "snat"
	ModeDSR    = "dsr"
	ModeHybrid = "hybrid" // direct server return only for TCP
	ModeNone   = "none"   // no direct server return, also not to the node's own backends
)

const protocolTCP = 6

// CheckLBMode checks [eventpb.NodeJoined.LbMode].
func CheckLBMode(mode string) error {
	if mode != "" && mode != ModeNone && !IsDirectMode(mode) {
		return fmt.Errorf("lb_mode: %.80q: want dsr, hybrid, none, or nothing", mode)
	}
	return nil
}

// IsDirectMode reports whether a node in a mode uses direct server return for services without the annotation.
func IsDirectMode(mode string) bool { return mode == ModeDSR || mode == ModeHybrid }

// ForwardingMode returns the mode that a service asks for; empty: that of the node. The error is a [FieldError].
func ForwardingMode(set *eventpb.ServiceSet) (string, error) {
	value, ok := set.Annotations[AnnotationForwardingMode]
	if mode := strings.ToLower(value); !ok || mode == ModeDSR || mode == ModeSNAT {
		return mode, nil
	}
	return "", Errorf("metadata.annotations."+AnnotationForwardingMode, "%.80q: want dsr or snat", value)
}

// ReturnsDirectly reports whether a node in a mode uses direct server return for the ports of a service that have an IP
// protocol. An invalid annotation counts as none.
func ReturnsDirectly(mode string, set *eventpb.ServiceSet, protocol uint8) bool {
	if own, _ := ForwardingMode(set); own != "" && mode != ModeNone { // empty if it is invalid
		mode = own
	}
	return mode == ModeDSR || (mode == ModeHybrid && protocol == protocolTCP)
}
