package restore

import (
	"google.golang.org/protobuf/proto"

	"github.com/varve-net/varve/internal/restore/restoreplan"
)

// The types of [restoreplan] that other features use.
type (
	Change  = restoreplan.Change
	Group   = restoreplan.Group
	Options = restoreplan.Options
	Plan    = restoreplan.Plan
)

// The constants of [restoreplan] that other features use.
const (
	PartialPrefix = restoreplan.PartialPrefix
)

// The functions and values of [restoreplan] that other features use.
var (
	Changes      = restoreplan.Changes
	ErrRefused   = restoreplan.ErrRefused
	GroupOf      = restoreplan.GroupOf
	NewPlan      = restoreplan.NewPlan
	NewScope     = restoreplan.NewScope
	ObjectOf     = restoreplan.ObjectOf
	OfKubernetes = restoreplan.OfKubernetes
	Same         = restoreplan.Same
	WhyNot       = restoreplan.WhyNot
)

// Without is [restoreplan.Without].
func Without[M proto.Message](now, after, before M) M { return restoreplan.Without(now, after, before) }
