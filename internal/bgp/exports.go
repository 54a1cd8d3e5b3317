package bgp

import "github.com/varve-net/varve/internal/bgp/plan"

// The functions and values of [plan] that other features use.
var (
	Advertisers = plan.Advertisers
	InUse       = plan.InUse
	PlanOf      = plan.Of
	Speaks      = plan.Speaks
	PlanIsStale = plan.Stale
)
