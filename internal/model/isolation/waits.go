package isolation

import (
	"github.com/varve-net/varve/log/eventpb"
	"github.com/varve-net/varve/policy"
)

// Waiting is a correction that waits for an admin while the cluster has a policy that it affects.
type Waiting struct {
	// In returns its field in a message.
	In      func(*eventpb.Corrections) *bool
	Affects func(*policy.Policy) bool
	// Effect says what such policies would do.
	Effect string
}

// Waits has these corrections.
var Waits = []Waiting{
	{
		func(c *eventpb.Corrections) *bool { return &c.ExactPeers }, NeedsOldPeers,
		"match other peers: no containers with remote-node, and only endpoints with a selector",
	},
	{
		func(c *eventpb.Corrections) *bool { return &c.L7WithoutIsolation }, Widens,
		"refuse no request or DNS name on endpoints that are not isolated",
	},
}

// Message returns a message that names only this correction.
func (w Waiting) Message() *eventpb.Corrections {
	m := new(eventpb.Corrections)
	*w.In(m) = true
	return m
}
