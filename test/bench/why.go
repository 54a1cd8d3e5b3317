package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/testkit/genhistory"
	"github.com/varve-net/varve/log"
)

const (
	whyMetric = "`audit why` as a command, median, ms"
	// whyQuestions is how many questions a round has.
	whyQuestions = 7
	// whySetUp is a revision at which the generated cluster has all its endpoints and policies.
	whySetUp = 13_000
)

// whyQuestion is about two endpoints that exist at a revision.
type whyQuestion struct {
	at       log.Revision
	from, to string
}

// whyHistory is a state directory, with questions for each round.
type whyHistory struct {
	dir       string
	questions []whyQuestion
}

// makeWhyHistory makes a history, and draws questions about two endpoints of one namespace at random revisions.
func makeWhyHistory(ctx context.Context, p *plan, dir string, events int) (*whyHistory, error) {
	h := &whyHistory{dir: dir, questions: make([]whyQuestion, (p.rounds+1)*p.size(whyQuestions, 1))}
	m, random, visits := genhistory.Whole(events), rand.New(rand.NewPCG(1, 3)), map[log.Revision]func(fsm.View){}
	for len(visits) < len(h.questions) {
		at := log.Revision(whySetUp + random.IntN(events-whySetUp))
		if i := len(visits); visits[at] == nil {
			visits[at] = func(v fsm.View) {
				pods := slices.Collect(v.EndpointsIn(fmt.Sprint("team-", random.IntN(m.Namespaces))))
				two := random.Perm(len(pods))
				h.questions[i] = whyQuestion{at, pods[two[0]].Ref.String(), pods[two[1]].Ref.String()}
			}
		}
	}
	_, err := makeStateDir(ctx, dir, m, visits)
	return h, err
}

// round asks the questions of a round. It returns their median time, in milliseconds.
func (h *whyHistory) round(ctx context.Context, p *plan, round int) (float64, error) {
	var ms []float64
	count := p.size(whyQuestions, 1)
	for _, q := range h.questions[round*count:][:count] {
		r := new(varvev1.WhyResponse)
		took, err := p.answer(ctx, h.dir, r, "audit", "why", "--from", q.from, "--to", q.to, "--port", "80", "--at", fmt.Sprint(q.at))
		if err != nil {
			return 0, err
		}
		hasIdentities := r.GetFrom().GetIdentity() != 0 && r.GetTo().GetIdentity() != 0
		if !hasIdentities || len(r.Events) == 0 || r.Flip == nil {
			return 0, fmt.Errorf("no whole answer to %v: %v", q, r)
		}
		ms = append(ms, took.wall.Seconds()*1e3)
	}
	return median(ms), nil
}

// measureWhy measures `audit why`. The plan "long" also asks a history that is ten times as long.
func measureWhy(ctx context.Context, p *plan, out sink, h *whyHistory) error {
	histories, metrics, events := []*whyHistory{h}, []string{whyMetric, whyMetric + ", ten times the history"}, []int{p.replay, 10 * p.replay}
	if p.rounds > headlineRounds {
		dir := filepath.Join(p.dir, "audit-long")
		defer func() { _ = os.RemoveAll(dir) }()
		long, err := makeWhyHistory(ctx, p, dir, events[1])
		if err != nil {
			return err
		}
		histories = append(histories, long)
	}
	for round, out := range p.eachRound(out) {
		for n, h := range histories {
			ms, err := h.round(ctx, p, round)
			if err != nil {
				return err
			}
			out.add(metrics[n], counted(events[n], "event"), ownRow, ms)
		}
	}
	return nil
}
