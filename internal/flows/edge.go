package flows

import (
	"fmt"

	"github.com/varve-net/varve/internal/kit/api/convert"
)

// Edge is a connection from one party to another on one port.
type Edge struct {
	From, To Party
	Protocol uint8
	Port     uint16
	// LastPort is not 0 if a summary has joined ports from Port up to it.
	LastPort uint16
}

// PortsOf returns the edge of a flow without its parties.
func PortsOf(f *Flow) Edge {
	first, _ := f.Ports()
	return Edge{Protocol: f.Protocol, Port: first, LastPort: f.Spread.LastPort}
}

// HasPortsOf reports whether a flow has the protocol and the ports of the edge.
func (w Edge) HasPortsOf(f *Flow) bool {
	return PortsOf(f) == Edge{Protocol: w.Protocol, Port: w.Port, LastPort: w.LastPort}
}

// PortText returns the port in the syntax of `varve audit why`: "5432/tcp". A range is "1-1024/tcp".
func (w Edge) PortText() string {
	if w.LastPort != 0 {
		return fmt.Sprintf("%d-%s", w.Port, convert.PortText(w.Protocol, w.LastPort))
	}
	return convert.PortText(w.Protocol, w.Port)
}

// Joins reports whether a flow is between the ends of a way. The timeline does not know the address of a caller that
// is no workload, so the name that it gives such a caller matches too.
func (n *Names) Joins(f *Flow, way Edge) bool {
	from, to := n.RowEnds(f)
	if to.Name != way.To.Name {
		return false
	}
	if from.Name == way.From.Name {
		return true
	}
	return f.SrcName == "" && way.From.Name != "world" && n.outside(f.SrcIdentity).Name == way.From.Name
}
