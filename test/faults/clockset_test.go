//go:build guest

package faults

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"golang.org/x/sys/unix"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testwait"
	"github.com/varve-net/varve/log/eventpb"
)

// setClock changes the machine's wall clock.
func setClock(t *testing.T, by time.Duration) {
	t.Helper()
	to := unix.NsecToTimespec(time.Now().Add(by).UnixNano())
	if err := unix.ClockSettime(unix.CLOCK_REALTIME, &to); err != nil {
		t.Fatal(err)
	}
}

// policyIs applies or removes the test's policy, and waits until that affects the denied client.
func (tr *traffic) policyIs(n *node, inForce bool, when string) {
	tr.t.Helper()
	ctx, cancel := context.WithTimeout(tr.t.Context(), patience)
	defer cancel()
	var err error
	if inForce {
		_, err = n.client.Policies.Apply(ctx, connect.NewRequest(&varvev1.ApplyPolicyRequest{Manifest: guard}))
	} else {
		_, err = n.client.Policies.Delete(ctx, connect.NewRequest(&varvev1.DeletePolicyRequest{Ref: &eventpb.PolicyRef{
			Kind: eventpb.PolicyKind_CILIUM_NETWORK_POLICY, Namespace: "default", Name: "p",
		}}))
	}
	if err != nil {
		tr.t.Fatalf("%s: %v", when, err)
	}
	for ctx.Err() == nil {
		if err = tr.stranger.ExchangeTCP(tr.server, strangerTries); (err != nil) == inForce {
			return
		}
	}
	tr.t.Errorf("%s: policy in force is to be %t, and a stranger has %v", when, inForce, err)
}

// The machine's clock is set forward and back while an agent runs. Appends must stay in order, and old and
// new policies must work. While the clock is behind the log's time, a check must fail. The log's time goes back only
// when few records are ahead of the clock.
func TestClockSetUnderAnAgent(t *testing.T) {
	n := newNode(t)
	a := n.start()
	acked := n.appendMany("right", 3)
	tr := n.traffic()
	var set time.Duration
	defer func() { setClock(t, -set) }()
	for _, step := range []struct {
		name  string
		by    time.Duration
		alarm bool
	}{
		{"ahead", 5 * time.Hour, false},
		{"back", -7 * time.Hour, true},        // behind five hours of records, so the leader waits for minutes
		{"ahead-again", 4 * time.Hour, false}, // behind only the last records
		{"right", 4 * time.Hour, false},
	} {
		setClock(t, step.by)
		set += step.by
		maps.Copy(acked, n.appendMany(step.name, 3))
		if err := n.holds(acked); err != nil {
			t.Errorf("%s: %v", step.name, err)
		}
		tr.goesOn(step.name)
		tr.policyIs(n, false, step.name)
		tr.policyIs(n, true, step.name)
		tr.goesOn(step.name)
		told := "by=" + step.by.String()
		testwait.Until(t, step.name, func(context.Context) error {
			if !strings.Contains(a.Log(), told) {
				return fmt.Errorf("the agent's log does not say %s:\n%s", told, a.Log())
			}
			if c := n.check("clock"); c.Ok == step.alarm || step.alarm && !strings.Contains(c.Message, "correct the clock") {
				return fmt.Errorf("the check says ok=%v, %q", c.Ok, c.Message)
			}
			return nil
		})
	}
	for _, said := range []string{"the clock is behind the log's time", "the log's time was set back", "the clock is no longer behind the log's time"} {
		if got := strings.Count(a.Log(), said); got != 1 {
			t.Errorf("the agent's log says %q %d times, want once:\n%s", said, got, a.Log())
		}
	}
	all := n.times()
	var back []int
	for i := range all[1:] {
		if all[i+1] < all[i] {
			back = append(back, i+2)
		}
	}
	if len(back) != 1 {
		t.Errorf("the revisions %v go back in time, want only the one that sets it back", back)
	}
	// An agent starts while the clock is hours behind.
	n.stop(a)
	setClock(t, -9*time.Hour)
	set -= 9 * time.Hour
	n.start()
	maps.Copy(acked, n.appendMany("started-behind", 3))
	if err := n.holds(acked); err != nil {
		t.Error(err)
	}
	tr.goesOn("started behind")
	if c := n.check("clock"); c.Ok {
		t.Errorf("started behind: the check says %q", c.Message)
	}
}
