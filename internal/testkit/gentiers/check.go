package gentiers

import (
	"testing"

	"pgregory.net/rapid"
)

// Check is [rapid.Check] for a property that takes long: it runs only one of n cases. More need a higher -rapid.checks.
func Check(t *testing.T, n int, property func(*rapid.T)) {
	t.Helper()
	cases, failed := -1, false
	rapid.Check(t, func(t *rapid.T) {
		cases++
		if cases%n == 0 || failed { // after a failure, rapid repeats and shrinks the case
			returned := false
			defer func() { failed = failed || !returned }()
			property(t)
			returned = true
		}
	})
}
