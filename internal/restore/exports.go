package restore

import (
	"github.com/varve-net/varve/internal/restore/restoreplan"
)

type (
	// Change is [restoreplan.Change].
	Change = restoreplan.Change
	// Group is [restoreplan.Group].
	Group = restoreplan.Group
	// Options is [restoreplan.Options].
	Options = restoreplan.Options
	// Past is [restoreplan.Past].
	Past = restoreplan.Past
	// RevertRequest is [restoreplan.Request].
	RevertRequest = restoreplan.Request
	// Plan is [restoreplan.Plan].
	Plan = restoreplan.Plan
)

// The constants of [restoreplan] that other features use.
const (
	PartialPrefix = restoreplan.PartialPrefix
)

// MaxReverted limits the revisions of one revert.
const MaxReverted = maxReverted

// The functions and values of [restoreplan] that other features use.
var (
	Changes      = restoreplan.Changes
	ErrRefused   = restoreplan.ErrRefused
	GroupOf      = restoreplan.GroupOf
	GroupOfEvent = restoreplan.GroupOfEvent
	NewPlan      = restoreplan.NewPlan
	NewScope     = restoreplan.NewScope
	ObjectOf     = restoreplan.ObjectOf
	OfKubernetes = restoreplan.OfKubernetes
	Same         = restoreplan.Same
	WhyNot       = restoreplan.WhyNot
)
