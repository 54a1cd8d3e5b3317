package timing

import "time"

const (
	// jumpTolerance is how far a clock may step ahead and still be believed at once.
	jumpTolerance = time.Minute
	// jumpProof is how long a clock must stay ahead before it is believed.
	jumpProof = time.Hour
)

// Steady follows a wall clock, but follows a jump ahead only after an hour. Whoever deletes by age uses it, so that a
// clock that is wrong for a moment destroys nothing. The zero value believes the first time that it gets. It is not safe
// for concurrent use.
type Steady struct {
	believed time.Time // the last wall time that was believed
	at       time.Time // when that was, on the monotonic clock
	jumped   time.Time // since when the wall clock has been ahead, on the monotonic clock; zero: it is not
}

// SteadyFrom returns a Steady that continues from the newest stored time, in nanoseconds since the Unix epoch; 0: there
// is none. It cannot tell a long stop from a jump, so it waits after both.
func SteadyFrom(unixNS int64) Steady {
	if unixNS == 0 {
		return Steady{}
	}
	return Steady{believed: time.Unix(0, unixNS), at: time.Now()}
}

// Of returns the time to use while the wall clock shows wall. It is never later than wall.
func (s *Steady) Of(wall time.Time) time.Time {
	wall, now := wall.Round(0), time.Now()
	if expected := s.believed.Add(now.Sub(s.at)); !s.at.IsZero() && wall.Sub(expected) > jumpTolerance {
		if s.jumped.IsZero() {
			s.jumped = now
		}
		if now.Sub(s.jumped) < jumpProof {
			return expected
		}
	}
	*s = Steady{believed: wall, at: now}
	return wall
}

// Age returns the time since a moment. It is 0 for the zero time, and never negative.
func Age(since time.Time) time.Duration {
	if since.IsZero() {
		return 0
	}
	return max(0, time.Since(since))
}
