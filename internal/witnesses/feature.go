package witnesses

import (
	"github.com/varve-net/varve/internal/kit/feature"
)

// Feature registers what this folder adds to varve.
type Feature struct{}

// Provide provides the checker of signed heads.
func (Feature) Provide(a *feature.API) {
	a.Provide(&Checker{Log: a.Log, Past: a.Past})
}
