package flows

import (
	"testing"
	"time"
)

func TestRepliesAfterThePeriodCountForItsConnections(t *testing.T) {
	now := time.Unix(3600, 0)
	s, err := Open(Config{Dir: t.TempDir(), now: func() time.Time { return now }})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	refuse := func(f Flow) {
		f.Replies.Refused = f.allConnections()
		s.AddReplies(&f, 1)
	}
	now = now.Add(time.Second)
	alone, repeated := connectionTo(1, now), connectionTo(2, now)
	s.Observe(alone, 1)
	s.Observe(repeated, 1)
	now = now.Add(time.Millisecond)
	s.write(false)

	// The second reply joins the row of a later connection.
	now = now.Add(time.Millisecond)
	later := connectionTo(2, now)
	s.Observe(later, 1)
	later.Replies.Answered = later.allConnections()
	s.AddReplies(&later, 1)
	refuse(alone)
	refuse(repeated)

	check := func(where string, after bool, want Replies) {
		t.Helper()
		var sum Replies
		opened := uint64(0)
		q := ReplyQuery{ToNS: alone.LastNS, After: after}
		err := s.ReadReplies(t.Context(), q, func(f *Flow) error {
			sum.Add(&f.Replies)
			opened += f.Count
			if f.LastNS > q.ToNS {
				t.Errorf("%s: a row is outside the period: %+v", where, f)
			}
			return nil
		}, nil)
		if err != nil || sum != want || opened != 2 {
			t.Errorf("%s: %d connections with %+v, %v; want 2 with %+v", where, opened, sum, err, want)
		}
	}
	for _, where := range []string{"in memory", "in a file"} {
		check(where, true, Replies{Refused: Tally{2, alone.LastNS, 7}})
		check(where, false, Replies{})
		now = now.Add(time.Second)
		s.write(false)
	}
}
