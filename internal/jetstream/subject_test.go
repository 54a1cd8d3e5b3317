package jetstream

import (
	"strings"
	"testing"
)

func TestLengthOfASubject(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("a", maxSubjectBytes)
	if err := CheckSubject(longest); err != nil {
		t.Error(err)
	}
	if err := CheckSubject(longest + "a"); err == nil || !strings.Contains(err.Error(), "up to 200") {
		t.Errorf("one byte more: %v", err)
	}
}
