package testns

import "testing"

// NeedTCX skips a test if the kernel has no TCX. hack/testreport accepts a skip that begins with "the kernel lacks"
// only from the emulated machines, whose kernels are old on purpose.
func NeedTCX(t testing.TB) {
	t.Helper()
	if !HasTCX(t) {
		t.Skip("the kernel lacks TCX")
	}
}
