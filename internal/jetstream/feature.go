package jetstream

// Feature registers what this folder adds to varve.
type Feature struct{}
