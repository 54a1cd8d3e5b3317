// Package testseed has the seed for tests with random steps.
//
// `make test` uses the same steps each time, so that a test does not fail by chance. `make test SEED=0` uses
// new steps, which may find new bugs.
package testseed

import (
	"flag"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Env is the environment variable with the seed. Package rapid, for property tests, also reads it.
const Env = "RAPID_SEED"

var seed = flag.Uint64("seed", fromEnv(), "seed for tests with random steps; 0: new steps each time")

func fromEnv() uint64 {
	n, _ := strconv.ParseUint(os.Getenv(Env), 10, 64) // rapid reports an invalid number
	return n
}

// Get returns the seed of this run, and prints it, so that the run can be repeated.
func Get(t testing.TB) uint64 {
	if *seed == 0 {
		*seed = rand.Uint64()
	}
	t.Logf("-seed %d", *seed)
	return *seed
}
