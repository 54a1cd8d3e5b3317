package policy

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/log/eventpb"
)

// Miss is a requirement that a set of labels does not meet.
type Miss struct {
	Key  string // of the label
	Text string // for people, as the rest of a sentence: "has no label db-access"
	// Operator and Values are those of the requirement. The values are separated by commas.
	Operator eventpb.Requirement_Operator
	Values   string
}

// Misses returns the requirements that a set of labels does not meet. Nil means that s
// selects it.
func (s Selector) Misses(ls Labels) (all []Miss) {
	for i := range s.reqs {
		if r := &s.reqs[i]; !r.matches(ls) {
			all = append(all, Miss{Key: r.key, Text: r.miss(ls), Operator: r.op, Values: strings.Join(r.values, ",")})
		}
	}
	return all
}

func (r *requirement) miss(ls Labels) string {
	have, ok := ls.Get(r.source, r.key)
	wanted := strings.Join(r.values, " or ")
	switch {
	case r.op == eventpb.Requirement_DOES_NOT_EXIST:
		return fmt.Sprintf("has the label %s", r.key)
	case r.op == eventpb.Requirement_NOT_IN:
		return fmt.Sprintf("has %s=%s", r.key, have)
	case !ok && r.op == eventpb.Requirement_IN:
		return fmt.Sprintf("has no label %s=%s", r.key, wanted)
	case !ok:
		return fmt.Sprintf("has no label %s", r.key)
	case r.key == KeyNamespace:
		return fmt.Sprintf("is in namespace %s, not %s", have, wanted)
	default:
		return fmt.Sprintf("has %s=%s, not %s", r.key, have, wanted)
	}
}
