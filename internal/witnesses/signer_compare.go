package witnesses

import (
	"context"
	"errors"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/log/witness"
)

// CompareHead compares a head that another node has signed with this node's log. It returns the signer's server id, or
// "" if no present node has the head's key. It returns an error only if the head contradicts the log.
func CompareHead(ctx context.Context, p *past.Past, view fsm.View, h *witness.Head) (server string, err error) {
	by, ok := view.Node(h.Node)
	if !ok || by.Left {
		return "", nil
	}
	// An older key may belong to another machine that had this name.
	if len(by.Keys) == 0 || by.Keys[len(by.Keys)-1].Key != h.Key {
		return "", nil
	}
	err = p.CheckChain(ctx, view, h.Revision, h.Chain, h.SignedNS)
	if other, contradicts := errors.AsType[*past.DivergedError](err); !contradicts || other.Rewind != nil {
		return by.ServerID, nil
	}
	return by.ServerID, err
}
