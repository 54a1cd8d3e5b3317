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
	// AtHostPorts says that it affects nothing while no endpoint has a host port.
	AtHostPorts bool
}

// Waits has these corrections.
var Waits = []Waiting{
	{
		In:      func(c *eventpb.Corrections) *bool { return &c.ExactPeers },
		Affects: NeedsOldPeers,
		Effect:  "match other peers: no containers with remote-node, and only endpoints with a selector",
	},
	{
		In:      func(c *eventpb.Corrections) *bool { return &c.L7WithoutIsolation },
		Affects: Widens,
		Effect:  "refuse no request or DNS name on endpoints that are not isolated",
	},
	{
		In:          func(c *eventpb.Corrections) *bool { return &c.FloatingHostPorts },
		Affects:     func(*policy.Policy) bool { return true },
		Effect:      "see a node instead of the pod, at a host port on a further address of another node",
		AtHostPorts: true,
	},
}

// Message returns a message that names only this correction.
func (w Waiting) Message() *eventpb.Corrections {
	m := new(eventpb.Corrections)
	*w.In(m) = true
	return m
}
