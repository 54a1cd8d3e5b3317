// Package blame breaks connections in a cluster of real agents, once for each reason that varve knows. Each change is
// hidden among harmless ones by other authors. A replay must warn of a change of policy beforehand. Afterwards the CLI,
// the web UI's API and an exported log must each name the event and its author. The printed revert must repair the connection.
package blame

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/internal/testkit/testbin"
	"github.com/varve-net/varve/internal/testkit/testseed"
	"github.com/varve-net/varve/internal/testkit/testwait"
)

var binary string

func TestMain(m *testing.M) {
	if target := os.Getenv(clientEnv); target != "" {
		runClient(target)
		return
	}
	os.Exit(testbin.Main(m, &binary))
}

func TestEachBreakIsBlamedOnItsAuthor(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(testseed.Get(t), 0))
	w := newSharedCluster(t)
	all := w.breaks(r)
	r.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	for _, b := range all {
		t.Run(b.name, func(t *testing.T) { w.with(t).try(b, r) })
	}
}

func (w *sharedCluster) try(b breakage, r *rand.Rand) {
	authors := r.Perm(len(users))
	culprit, others := users[authors[0]], []string{users[authors[1]], users[authors[2]]}
	noise := func() {
		for range 1 + r.IntN(2) {
			w.as(others[r.IntN(len(others))], harmless(r))
		}
	}
	since := time.Now()
	release := func() {}
	testwait.Until(w, "the connection before the change", func(ctx context.Context) error {
		if err := b.dial.try(ctx); err != nil || b.closes == nil {
			return err
		}
		// An address that closes before the change is nobody's fault. A connection keeps it open beyond its TTL.
		conn, err := w.web.DialTCP(ctx, netip.AddrPortFrom(w.outside.Addr, 8080))
		if err == nil {
			release = func() { w.Must(conn.Close()) }
		}
		return err
	})
	if b.change.group == policies {
		w.awaitWarning(b, since)
	}
	noise()
	revision := w.as(culprit, b.change)
	defer w.as(culprit, b.repair)
	release()
	noise()
	testwait.Until(w, "the break", func(ctx context.Context) error {
		if b.dial.try(ctx) == nil {
			return errors.New("the connection still works")
		}
		return nil
	})
	for _, q := range b.dial.questions {
		w.checkBlame(q, b.reason, revision, culprit)
	}
	if q := b.closes; q != nil {
		testwait.Until(w, "the end of the learned address", func(context.Context) error {
			if why := w.whyByCLI(q); why.Flip.GetTrigger() == nil {
				return fmt.Errorf("it is %s, by %v", why.Outcome, why.Flip)
			}
			return nil
		})
		w.checkBlame(q, "policy", revision, culprit)
	}
}

func (w *sharedCluster) checkBlame(q *varvev1.WhyRequest, reason string, revision uint64, culprit string) {
	for source, why := range map[string]*varvev1.WhyResponse{
		"the CLI": w.whyByCLI(q), "the web UI": w.whyByUI(q), "the export": w.whyByExport(q),
	} {
		if event := why.Flip.GetEvent(); event.GetRevision() != revision || !strings.Contains(event.GetActor(), culprit) {
			w.Errorf("%v: %s blames %v; want revision %d by %s", q, source, event, revision, culprit)
		}
		if causes := causesOf(why); why.Outcome == "denied" && !slices.Equal(causes, []uint64{revision}) {
			w.Errorf("%v: %s has the diagnosis %v; want the cause %d", q, source, why.Diagnosis, revision)
		}
		if why.Reason != reason {
			w.Errorf("%v: %s has the reason %s (%s); want %s", q, source, why.Reason, why.Explanation, reason)
		}
	}
}
