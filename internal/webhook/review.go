package webhook

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"sync"
	"time"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/fsm/recorded"
	"github.com/varve-net/varve/internal/kit/api/apierr"
	"github.com/varve-net/varve/internal/kit/api/states"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/past"
	"github.com/varve-net/varve/internal/kit/tenant"
	"github.com/varve-net/varve/internal/replay"
)

const (
	// answerWithin leaves time for the network. After one second the API server goes on without an answer.
	answerWithin = 800 * time.Millisecond
	// nodesWithin leaves time to add up the flows of the nodes that have answered.
	nodesWithin = 700 * time.Millisecond
	// maxReviewBytes has room for two objects of the 3 MiB that the API server takes.
	maxReviewBytes = 8 << 20
)

// teamFilter returns what a reader with a limit may see of a replay.
type teamFilter interface {
	VisibleReplay(*tenant.Limit, *varvev1.AuditReplayResponse) (*varvev1.AuditReplayResponse, error)
}

// reviewer answers AdmissionReviews. It believes its callers.
type reviewer struct {
	admission  orchestrator.Admission
	view       func() fsm.View
	records    *past.Past // has the profile of a recorded CNI
	tunnelPort uint16
	replay     *hurriedReplay
	filter     func() teamFilter
	// tell is [witnesses.tell].
	tell   func(context.Context, orchestrator.Attempt) <-chan struct{}
	counts *counts
	logger *slog.Logger
}

// admissionReview is the message of admission.k8s.io/v1, in both directions.
type admissionReview struct {
	APIVersion string              `json:"apiVersion"`
	Kind       string              `json:"kind"`
	Request    *orchestrator.Write `json:"request,omitempty"`
	Response   *admissionResponse  `json:"response,omitempty"`
}

type admissionResponse struct {
	UID      string   `json:"uid"`
	Allowed  bool     `json:"allowed"`
	Warnings []string `json:"warnings,omitempty"`
}

// answer is the outcome of one review.
type answer struct {
	result   result
	warnings []string
}

func (r *reviewer) handler() http.Handler {
	mux := http.NewServeMux()
	for _, s := range sights {
		mux.HandleFunc("POST /"+string(s), func(w http.ResponseWriter, call *http.Request) { r.serve(w, call, s) })
	}
	return http.MaxBytesHandler(mux, maxReviewBytes)
}

func (r *reviewer) serve(w http.ResponseWriter, call *http.Request, s sight) {
	began := time.Now()
	var review admissionReview
	if err := json.NewDecoder(call.Body).Decode(&review); err != nil || review.Request == nil {
		r.counts.of[resultFailed].Add(1)
		http.Error(w, "the body is no AdmissionReview with a request", http.StatusBadRequest)
		return
	}
	a := r.answerInTime(call.Context(), review.Request, s, began)
	r.counts.of[a.result].Add(1)
	review.Response = &admissionResponse{UID: review.Request.UID, Allowed: true, Warnings: fitted(a.warnings)}
	review.Request = nil
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(review) // the API server allows the write without an answer
}

// answerInTime returns after answerWithin at the latest, also if the work does not notice that.
func (r *reviewer) answerInTime(ctx context.Context, w *orchestrator.Write, s sight, began time.Time) answer {
	ctx, cancel := context.WithDeadline(ctx, began.Add(answerWithin))
	defer cancel()
	told := r.tell(ctx, r.admission.AttemptOf(w))
	defer func() {
		select {
		case <-told:
		case <-ctx.Done():
		}
	}()
	done := make(chan answer, 1)
	go func() {
		defer rescue(r.logger, func(err error) { done <- r.failure(err, s) })
		a, err := r.answer(ctx, w, s, began.Add(nodesWithin))
		if err != nil {
			a = r.failure(err, s)
		}
		done <- a
	}()
	select {
	case a := <-done:
		return a
	case <-ctx.Done():
		return r.failure(errLate, s)
	}
}

func (r *reviewer) answer(ctx context.Context, w *orchestrator.Write, s sight, deadline time.Time) (answer, error) {
	view := r.view()
	p, err := r.admission.Propose(ctx, view, w)
	if err != nil {
		return answer{}, err
	}
	said := warnings{proposal: p}
	if len(p.Objects) == 0 {
		return said.answer(), nil
	}
	said.limit, err = r.limitOf(ctx, s, p.Namespace)
	if err != nil {
		return answer{}, err
	}
	var checking sync.WaitGroup
	var checkErr error
	checking.Go(func() {
		defer rescue(r.logger, func(err error) { checkErr = err })
		cni := func() *recorded.CNIProfile { return states.CNIProfileOf(ctx, r.records, view) }
		said.assertions, checkErr = effectsOf(view, p.Objects, r.tunnelPort, cni)
	})
	q := replay.ObjectsQuery{Objects: p.Objects, Within: said.limit, Deadline: deadline}
	if p.Confined && s != seesNamespace { // that is faster
		q.Within = tenant.Of(p.Namespace)
	}
	said.replay, said.late, err = r.replay.run(ctx, q, r.logger)
	if err == nil && said.limit != nil {
		said.replay, err = r.filter().VisibleReplay(said.limit, said.replay)
	}
	checking.Wait()
	said.now = time.Now()
	if err = cmp.Or(err, checkErr); err != nil {
		failed := r.failure(err, s)
		failed.warnings = append(said.ofAssertions(), failed.warnings...)
		return failed, nil
	}
	return said.answer(), nil
}

// failure says that a write was not checked. An unexpected error may name anything, so only who sees everything gets its text.
func (r *reviewer) failure(err error, s sight) answer {
	const unchecked = "varve has not checked what this would cut: "
	switch {
	case errors.Is(err, errHidden):
		return answer{resultHidden, []string{unchecked + errHidden.Error()}}
	case errors.Is(err, errLate), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return answer{resultLate, []string{unchecked + errLate.Error() + "; " + takeYourTime}}
	}
	r.logger.Warn("the webhook cannot check a write", "error", err)
	if s != seesCluster {
		return answer{resultFailed, []string{unchecked + "it has failed; an admin who does the same sees why"}}
	}
	return answer{resultFailed, []string{unchecked + apierr.Message(err)}}
}
