package nodes

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestAdmission(t *testing.T) {
	type step struct {
		after    time.Duration
		found    occupant
		admitted bool
	}
	for name, steps := range map[string][]step{
		"the node has moved":         {{0, nobody, true}},
		"the original restarts":      {{0, otherAgent, false}, {refuseFor / 2, nobody, false}, {refuseFor, otherAgent, false}},
		"the original is gone":       {{0, otherAgent, false}, {refuseFor, nobody, true}},
		"the original is busy":       {{0, unclear, false}, {probeAgain, otherAgent, false}, {probeAgain, unclear, false}},
		"a stranger never answers":   {{0, unclear, false}, {refuseFor, unclear, true}},
		"the caller itself was slow": {{0, unclear, false}, {0, sameAgent, false}, {probeAgain, sameAgent, true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			const recorded = "192.0.2.1:4747"
			a := new(twinAdmission)
			a.admit(caller{"first", twinHostOf(recorded), recorded}, nil)
			for i, s := range steps {
				time.Sleep(s.after)
				ok, replaces := a.admit(caller{"second", twinHostOf("192.0.2.2:1"), recorded}, func() occupant { return s.found })
				if ok != s.admitted || replaces != ok {
					t.Errorf("%s, step %d: admitted=%t, replaces=%t", name, i, ok, replaces)
				}
			}
		})
	}
}
