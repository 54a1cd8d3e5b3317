package intake

import (
	"testing"
	"time"

	"github.com/varve-net/varve/internal/flows"
)

func TestASynWithoutAReplyIsUnanswered(t *testing.T) {
	const second = "web:4001 db:80 SYN"
	for name, c := range map[string]struct {
		specs []string
		waits time.Duration
		want  uint64
	}{
		"after one that was answered": {[]string{syn, accept, second, second}, settleTime, 1},
		"in a source without replies": {[]string{syn, second}, settleTime, 0},
		"at the end of the flows":     {[]string{syn, accept, second}, 0, 0},
		"dropped at the server":       {[]string{syn, accept, second, second + " " + drop}, settleTime, 0},
	} {
		var got uint64
		in := intakeOf(shop(t), func(f flows.Flow, _ int) { got += f.Replies.Unanswered.Count })
		now := time.Now()
		for _, spec := range c.specs {
			if err := in.add(parse(t, line(now, spec)).GetFlow(), now.UnixNano()); err != nil {
				t.Fatal(err)
			}
		}
		in.record(t.Context(), now.Add(c.waits).UnixNano())
		in.finish(t.Context())
		if got != c.want {
			t.Errorf("%s: %d are unanswered, want %d", name, got, c.want)
		}
	}
}
