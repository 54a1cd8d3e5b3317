package flows

import (
	"testing"
	"time"
)

func TestOldFlowsGoWithoutNewOnes(t *testing.T) {
	for _, writable := range []bool{true, false} {
		s := openStore(t, t.TempDir(), &clock{100 * second}, func(cfg *Config) { cfg.MaxAge = time.Hour })
		s.Observe(s.flow(1), 0)
		for minute := range 65 {
			if minute == 10 && !writable {
				s.Dir += "/missing" // no new segment can begin
			}
			s.pass(time.Minute)
			s.write(false)
		}
		if st := s.Stats(); st.Flows > 0 {
			t.Errorf("writable %v: %+v", writable, st)
		}
	}
}
