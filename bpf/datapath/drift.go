package datapath

import "strings"

// DriftKind says what kind of object somebody else has changed.
type DriftKind string

// Kinds of drift.
const (
	DriftRow       DriftKind = "row"       // a row of a BPF map
	DriftConfig    DriftKind = "config"    // the settings that all programs read
	DriftLink      DriftKind = "link"      // the link between a program and an interface
	DriftPin       DriftKind = "pin"       // a pin, or the folder of the pins
	DriftInterface DriftKind = "interface" // missing, down, renamed, or with another MAC address
	DriftRoute     DriftKind = "route"     // a route from the host to an endpoint
	DriftNeighbour DriftKind = "neighbour" // an endpoint's neighbour entry on the host
	DriftAddress   DriftKind = "address"   // a gateway address on the loopback
	DriftSysctl    DriftKind = "sysctl"
	DriftFirewall  DriftKind = "firewall" // our own firewall rules, and those in other chains

	DriftEncryption DriftKind = "encryption" // states and policies of IPsec
	DriftBGP        DriftKind = "bgp"        // the sessions and routes of the BGP speaker
)

// DriftKinds lists all kinds.
var DriftKinds = []DriftKind{
	DriftRow, DriftConfig, DriftLink, DriftPin, DriftInterface, DriftRoute,
	DriftNeighbour, DriftAddress, DriftSysctl, DriftFirewall, DriftEncryption,
	DriftBGP,
}

// Drift describes one object in the kernel that was not as this agent had left it.
type Drift struct {
	Kind   DriftKind
	Object string // "policy", "interface vv0a1b tcx ingress"
	What   string // for people
	// Err says why the object could not be repaired; nil: it is repaired.
	Err error
}

// String returns the drift in one line.
func (d Drift) String() string {
	s := string(d.Kind) + " " + strings.TrimPrefix(d.Object, string(d.Kind)+" ") + ": " + d.What
	if d.Err != nil {
		s += ": not repaired: " + d.Err.Error()
	}
	return s
}
