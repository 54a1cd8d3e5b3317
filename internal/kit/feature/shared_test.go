package feature

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

func TestFindReturnsTheFirstValueOfAType(t *testing.T) {
	var s Shared
	s.Provide(nil, "first", time.Second, "second", (*int)(nil))
	if got := s.Use[string](); got != "first" {
		t.Errorf("the string is %q, want the first one", got)
	}
	if got := s.Use[fmt.Stringer](); got != time.Second {
		t.Errorf("the Stringer is %v, want the duration", got)
	}
	if _, ok := s.Find[*int](); !ok {
		t.Error("a nil pointer was not found")
	}
	if got, ok := s.Find[error](); ok || got != nil {
		t.Errorf("found the error %v, which nobody has provided", got)
	}
}

func TestUsePanicsWithoutAValue(t *testing.T) {
	defer func() {
		if message := fmt.Sprint(recover()); !strings.Contains(message, "fmt.Stringer") {
			t.Errorf("the panic is %q, want the name of the missing type", message)
		}
	}()
	new(Shared).Use[fmt.Stringer]()
}

func TestCloneIsIndependent(t *testing.T) {
	var none *Shared
	original := none.Clone()
	original.Provide("old")
	clone := original.Clone()
	clone.Provide(1)
	if _, ok := clone.Find[string](); !ok {
		t.Error("the clone lacks a value of the original")
	}
	if _, ok := original.Find[int](); ok {
		t.Error("the original has a value of the clone")
	}
}
