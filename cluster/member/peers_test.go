package member

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Calls go to the new leader as soon as one node names it, even if another node is dead. The new leader may
// be this node.
func TestAskTheLeaderThatIsNamed(t *testing.T) {
	p := &Peers{self: "a", voters: []Peer{{ID: "a"}, {ID: "b"}, {ID: "dead"}}, leader: "dead"}
	var asked []string
	_, err := p.askLeader(t.Context(), func(id string) error {
		asked = append(asked, id)
		switch id {
		case "a":
			return nil
		case "b":
			return NotLeader("a", "")
		}
		return errors.New("connection refused")
	})
	if want := []string{"dead", "b", "dead", "a"}; err != nil || !slices.Equal(asked, want) {
		t.Errorf("asked %v, want %v; %v", asked, want, err)
	}
}

// A call that waits for a leader continues as soon as the new leader is known.
func TestTheNewLeaderIsAskedAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &Peers{self: "a", voters: []Peer{{ID: "a"}, {ID: "b"}, {ID: "dead"}}, leader: "dead"}
		elected := time.Now().Add(time.Second + maxAskPause/2)
		go func() {
			time.Sleep(time.Until(elected)) //nolint:forbidigo // the bubble's clock
			if err := p.Update(nil, "b"); err != nil {
				t.Error(err)
			}
		}()
		_, err := p.askLeader(t.Context(), func(id string) error {
			if id == "b" && !time.Now().Before(elected) {
				return nil
			}
			return errors.New("connection refused")
		})
		if late := time.Since(elected); err != nil || late > 0 {
			t.Errorf("asked %s after it was known; %v", late, err)
		}
	})
}
