package health

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/varve-net/varve/bpf/datapath"
)

// DriftReport has the changes by others in the kernel that the agent has found since its start.
type DriftReport struct {
	Found, Repaired uint64
	Kinds           map[datapath.DriftKind]uint64 // how many were found
	Last            *SeenDrift
	// Open has the drifts of the last check that could not be repaired. Err is why the last check failed.
	Open    []SeenDrift
	Err     error
	Checked time.Time // end of the last check
}

// SeenDrift is a Drift with the time when it was found.
type SeenDrift struct {
	datapath.Drift
	At time.Time
}

// checkDrift returns the health check "drift". It fails if a drift could not be repaired.
func checkDrift(r DriftReport) func(context.Context) (string, error) {
	return func(context.Context) (string, error) {
		switch {
		case r.Err != nil:
			return "", fmt.Errorf("not checked: %w", r.Err)
		case len(r.Open) > 0:
			return "", fmt.Errorf("%d not repaired; %w", len(r.Open), errors.New(r.Open[0].String()))
		case r.Found == 0:
			return "none since the start", nil
		}
		return fmt.Sprintf("%d found, %d repaired", r.Found, r.Repaired), nil
	}
}
