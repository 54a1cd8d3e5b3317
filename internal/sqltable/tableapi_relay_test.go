package sqltable

import (
	"errors"
	"testing"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/flows"
)

// flows.Gather reads the copy of a node that has failed, also in the middle of its answer.
func TestACopyDoesNotRepeatTheRowsOfItsNode(t *testing.T) {
	r := newRelay(nil, func(*varvev1.FlowRows) error { return nil })
	if err := r.rows("n2", []byte("rows")); err != nil {
		t.Fatal(err)
	}
	if _, err := r.local(t.Context(), &flows.NodeRecord{Node: "n2"}); !errors.Is(err, errSentBefore) {
		t.Errorf("the copy was read: %v", err)
	}
}
