package retention

// Feature registers what this folder adds to varve.
type Feature struct{}
