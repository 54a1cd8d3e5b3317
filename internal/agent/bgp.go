package agent

import (
	"context"
	"time"

	"github.com/varve-net/varve/internal/bgp"
	"github.com/varve-net/varve/internal/kit/speakerlink"
)

// secretInterval is how often the agent asks the orchestrator for a password again.
const secretInterval = 30 * time.Second

// newBGP returns the part for BGP. serving returns why clients may not reach services, or nil.
func (n node) newBGP(serving func() error) *bgp.BGP {
	c := bgp.Config{
		Node: n.Node, Folder: speakerlink.FolderOf(n.Socket), External: n.BGPSpeaker == BGPSpeakerExternal,
		Passwords: bgp.Files(n.BGPPasswordsDir),
		Serving:   serving, Logger: n.Logger,
		Masquerades: n.MasqueradesEverywhere(),
	}
	if o := n.Orchestrator; o != nil && n.BGPPasswordsDir == "" {
		c.Passwords = bgp.Passwords{Read: o.BGPPassword, Every: secretInterval}
	}
	if o := n.Orchestrator; o != nil {
		c.Replaced = func(ctx context.Context) (bool, error) { return o.Replaced(ctx, n.Node) }
	}
	return bgp.New(c)
}
