package service

import (
	"fmt"
	"slices"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/kit/fallbacknote"
	"github.com/varve-net/varve/verdict"
)

// Caveat says where the backends of an answer may have differed from the log. It also says so if another node of the
// connection cannot write its note now. missing has the nodes that do not report to the leader.
func (o *FallbackOverlay) Caveat(node string, view fsm.View, missing []string, a *verdict.Answer, askedNS int64) string {
	if own := o.Period().Caveat(node, a, askedNS); own != "" {
		return own
	}
	cutOff := o.Period().Covers(askedNS)
	for other := range view.Nodes() {
		if other.Name == node || other.Left {
			continue
		}
		unheard := cutOff || slices.Contains(missing, other.Name)
		if unheard && fallbacknote.Involves(other.Name, a) {
			return fmt.Sprintf("This node does not know yet whether node %s followed the log then. Ask that node.", other.Name)
		}
	}
	return ""
}
