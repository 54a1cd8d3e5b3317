package render

import (
	"strings"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/cli/human"
	"github.com/varve-net/varve/log/author"
)

// Actor names who caused an event. For a node's own facts that is the node.
func Actor(e *varvev1.AuditEvent) string {
	if e.Node != "" && strings.HasPrefix(e.Actor, "node:") {
		return "node " + e.Node
	}
	return human.OrDash(author.Text(e.Actor))
}
