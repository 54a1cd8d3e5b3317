package login

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/tenant"
)

const (
	// deniedFor is how long a denial is remembered. A grant is reviewed again at each login.
	deniedFor = 5 * time.Minute
	// fewNamespaces is how many namespaces a login may name. A cluster with no more needs no memory of denials.
	fewNamespaces = 32
	// searchTime is how long one login looks for further namespaces.
	searchTime = 5 * time.Second
	// reviewsAtOnce is the limit for one user.
	reviewsAtOnce = 8
	maxUsers      = 1024
)

var errNoRights = errors.New("may see no namespace; an admin can give you one: " +
	"kubectl -n NAMESPACE create rolebinding varve-view --clusterrole varve-view --user USER; then name it with -n")

// reviewer asks RBAC which namespaces users see.
type reviewer struct {
	cluster orchestrator.LoginCluster

	mu    sync.Mutex
	users map[string]*reviews
}

// reviews are the last answers about one user. They only choose what is asked: they never grant anything.
type reviews struct {
	used    time.Time     // guarded by reviewer.mu
	turn    chan struct{} // holds a value during a login, and so guards the other fields
	granted map[string]bool
	denied  map[string]time.Time
}

// limitOf returns what a user sees, and how many namespaces it had no time to review.
func (r *reviewer) limitOf(ctx context.Context, u orchestrator.User, named []string) (_ *tenant.Limit, unreviewed int, _ error) {
	known := r.reviewsOf(u)
	select {
	case known.turn <- struct{}{}:
		defer func() { <-known.turn }()
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	everything, err := r.cluster.MayGet(ctx, u, Log, "")
	if err != nil || everything {
		return nil, 0, err
	}
	all, err := r.cluster.MayGet(ctx, u, Flows, "")
	if err != nil {
		return nil, 0, err
	}
	if all {
		return &tenant.Limit{All: true}, 0, nil
	}
	return r.namespacesOf(ctx, u, known, named[:min(len(named), fewNamespaces)])
}

func (r *reviewer) reviewsOf(u orchestrator.User) *reviews {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.users, func(_ string, old *reviews) bool { return time.Since(old.used) > deniedFor })
	key := fmt.Sprintf("%q %q", u.Name, u.Groups)
	known := r.users[key]
	if known == nil {
		known = &reviews{turn: make(chan struct{}, 1), denied: map[string]time.Time{}}
	}
	known.used = time.Now()
	if len(r.users) < maxUsers {
		r.users[key] = known
	}
	return known
}

func (r *reviewer) namespacesOf(
	ctx context.Context, u orchestrator.User, known *reviews, named []string,
) (_ *tenant.Limit, unreviewed int, _ error) {
	before, err := r.cluster.Namespaces(ctx)
	if err != nil {
		return nil, 0, err
	}
	needed, further := known.plan(before, named)
	answers, err := r.ask(ctx, u, needed, further)
	if err != nil {
		return nil, 0, err
	}
	// A namespace may have been replaced meanwhile. Its new owner must not get the history of the old one.
	after, err := r.cluster.Namespaces(ctx)
	if err != nil {
		return nil, 0, err
	}
	limit := tenant.Of()
	known.granted = map[string]bool{}
	for namespace, granted := range answers {
		if !granted {
			known.denied[namespace] = time.Now()
		} else if after[namespace] == before[namespace] {
			known.granted[namespace] = true
			limit.SinceNS[namespace] = before[namespace]
		}
	}
	if len(limit.SinceNS) == 0 {
		return nil, 0, errNoRights
	}
	return limit, len(needed) + len(further) - len(answers), nil
}

// plan returns the namespaces that a login must review, and those that it reviews if it has the time.
func (k *reviews) plan(all map[string]int64, named []string) (needed, further []string) {
	maps.DeleteFunc(k.denied, func(_ string, at time.Time) bool { return time.Since(at) >= deniedFor })
	for namespace := range all {
		_, denied := k.denied[namespace]
		switch {
		case len(all) <= fewNamespaces, k.granted[namespace], slices.Contains(named, namespace):
			needed = append(needed, namespace)
		case !denied:
			further = append(further, namespace)
		}
	}
	return needed, further
}

// ask returns for each reviewed namespace whether the user sees it.
func (r *reviewer) ask(ctx context.Context, u orchestrator.User, needed, further []string) (map[string]bool, error) {
	began := time.Now()
	var mu sync.Mutex
	answers := map[string]bool{}
	group, asking := errgroup.WithContext(ctx)
	group.SetLimit(reviewsAtOnce)
	for i, namespace := range slices.Concat(needed, further) {
		if asking.Err() != nil || (i >= len(needed) && time.Since(began) >= searchTime) {
			break
		}
		group.Go(func() error {
			granted, err := r.cluster.MayGet(asking, u, Flows, namespace)
			mu.Lock()
			defer mu.Unlock()
			answers[namespace] = granted
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	return answers, ctx.Err()
}
