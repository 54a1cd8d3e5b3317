package subscription

import (
	"context"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/kit/feature"
	"github.com/varve-net/varve/internal/restore"
	"github.com/varve-net/varve/log"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the function that adds to a record all the changes that it has made.
func (Feature) Provide(a *feature.API) {
	var complete restore.CompleteRecord = func(ctx context.Context, r log.Record) (*varvev1.Record, error) {
		return Complete(ctx, a.Past, r)
	}
	a.Provide(complete)
}
