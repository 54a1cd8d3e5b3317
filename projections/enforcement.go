package projections

import (
	"github.com/varve-net/varve/bpf/abi"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/log"
)

// enforcement is the enforcement mode of a node. The zero value is the default mode.
type enforcement struct {
	mode     fsm.Enforcement
	revision log.Revision // of the node's description
}

func enforcementOf(n *fsm.Node) enforcement {
	if n.Enforcement == fsm.EnforceDefault {
		return enforcement{}
	}
	return enforcement{n.Enforcement, n.Revision}
}

// events returns what the mode adds to the cause of an endpoint's row.
func (e enforcement) events() []log.Revision {
	if e.revision == 0 {
		return nil
	}
	return []log.Revision{e.revision}
}

// forSubject returns the env in which the rules of an identity are selected. [fsm.EnforceAlways] does not isolate
// the node itself: that would lock its administrators out.
func (e env) forSubject(id *fsm.Identity) env {
	if id.ID == abi.IdentityHost && e.enforcement.mode == fsm.EnforceAlways {
		e.enforcement = enforcement{}
	}
	return e
}
