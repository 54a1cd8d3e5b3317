package audit

import (
	"strings"

	"github.com/varve-net/varve/policy"
)

// This file converts identities to the parties of package suggest.

// Entity returns the entity of a reserved identity; "" for the world, whose addresses are named one by one.
func Entity(identity uint32) string {
	for _, l := range policy.ReservedLabels(identity) {
		if l.Source == policy.SourceReserved && policy.Entity(l.Key).Valid() && !strings.HasPrefix(l.Key, "world") {
			return l.Key
		}
	}
	return ""
}
