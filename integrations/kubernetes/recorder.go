package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	"k8s.io/klog/v2"

	"github.com/varve-net/varve/internal/feature/orchestrator"
	"github.com/varve-net/varve/internal/input"
	"github.com/varve-net/varve/internal/timing"
	"github.com/varve-net/varve/internal/view/recorded"
	"github.com/varve-net/varve/log/eventpb"
)

// recorder is a [Follower] that only reads, and also states what agents would state.
type recorder struct {
	follower *Follower
	sight    sight
	writable *rest.Config // without onlyReads
	writer   *Client      // only for PodWarner

	mu      sync.Mutex
	summary string
	failing bool // see [survey.isUnserved]
}

var _ orchestrator.ObjectChecker = (*recorder)(nil)

// NewRecorder returns the recorder of a cluster. Empty arguments mean what they mean to kubectl, also in a pod.
func NewRecorder(kubeconfig, kubeContext string, recordUsers bool, logger *slog.Logger) (orchestrator.Recorder, error) {
	config, err := loadKubeconfig(kubeconfig, kubeContext)
	if errors.Is(err, errNoCluster) && kubeconfig == "" {
		if inPod, outside := rest.InClusterConfig(); outside == nil {
			config, err = inPod, nil
		}
	}
	if err != nil {
		return nil, err
	}
	klog.SetSlogLogger(logger)
	return newRecorder(config, recordUsers, logger)
}

func newRecorder(config *rest.Config, recordUsers bool, logger *slog.Logger) (*recorder, error) {
	writable := rest.CopyConfig(config)
	writer, err := NewClient(config, "")
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return onlyReads{next} })
	client, err := NewClient(config, "")
	if err != nil {
		return nil, fmt.Errorf("kubeconfig: %w", err)
	}
	r := &recorder{summary: "not looked at yet", writable: writable, writer: writer}
	r.follower = &Follower{Client: client, Node: recorded.Node, RecordUsers: recordUsers, Logger: logger, sight: &r.sight}
	return r, nil
}

// onlyReads keeps the promise to change nothing, also with an admin's kubeconfig.
type onlyReads struct{ next http.RoundTripper }

func (t onlyReads) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Method != http.MethodGet {
		return nil, fmt.Errorf("%s: a recorder only reads", r.Method)
	}
	return t.next.RoundTrip(r)
}

// ClusterID returns the UID of kube-system.
func (r *recorder) ClusterID(ctx context.Context) (string, error) {
	c := r.follower.Client
	var n corev1.Namespace
	if err := c.core.Get().Resource("namespaces").Name(metav1.NamespaceSystem).Timeout(requestsWithin).Do(ctx).Into(&n); err != nil {
		return "", fmt.Errorf("cluster %s: %w", c.config.Host, err)
	}
	return string(n.UID), nil
}

// PodWarner implements [orchestrator.Recorder].
func (r *recorder) PodWarner() orchestrator.PodWarner { return r.writer.PodWarner() }

// Seen implements [orchestrator.Recorder].
func (r *recorder) Seen() (time.Time, error) { return r.sight.seen() }

// FindingSummary implements [orchestrator.Recorder].
func (r *recorder) FindingSummary(context.Context) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.summary
}

// CheckObjects implements [orchestrator.ObjectChecker].
func (r *recorder) CheckObjects(context.Context) (string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return asCheck(r.summary, r.failing)
}

// Record implements [orchestrator.Recorder].
func (r *recorder) Record(ctx context.Context, c orchestrator.RecordConfig) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	f := r.follower
	f.Log, f.Cluster = c.Log, c.Cluster
	reports := new(reporter)
	kinds := []kind{f.recordedNodes(), f.namespaces()}
	for _, p := range policyKinds {
		k := f.policies(p, reports)
		k.mayBeAbsent = k.mayBeAbsent || p.resource.Group == ciliumGroup
		kinds = append(kinds, k)
	}
	kinds = append(kinds, f.services(reports), f.slices(reports), f.recordedPods())
	r.sight.follow(kinds, c.Seen)
	copying := f.watchKinds(ctx, &running, kinds)
	running.Go(func() { r.sight.noticePauses(ctx) })
	running.Go(func() { r.survey(ctx, copying) })
	var lost time.Time // since when changes may have been missed, until a note says so
	copying.run(ctx, func(began time.Time, err error) {
		if seen, behind := r.sight.seen(); behind != nil && (lost.IsZero() || seen.Before(lost)) {
			lost = seen
		}
		if err != nil {
			return
		}
		r.sight.settle(copying.sources, f.caughtUp, began)
		if _, behind := r.sight.seen(); behind == nil && !lost.IsZero() && copying.noteLate(ctx, recorded.NoteResumed, "{}", lost) == nil {
			lost = time.Time{}
		}
	})
}

// survey notes in the log which objects varve cannot judge, until ctx ends.
func (r *recorder) survey(ctx context.Context, c *copying) {
	f := r.follower
	s := survey{Follower: f, sources: c.sources}
	var absent []string
	since := r.sight.lostAt(podsName)
	for range timing.Every(ctx, time.Second) {
		now := time.Now()
		if now.Sub(s.listed) >= foreignEvery {
			s.listed, s.foreign = now, f.Client.foreignObjects(ctx, input.ForeignPolicies())
			absent = f.Client.absentPolicyKinds(ctx)
		}
		found := slices.Concat(s.foreign, s.watched(now), f.stamps.findings())
		found = slices.DeleteFunc(found, func(x finding) bool { return slices.Contains(absent, x.about.Kind) })
		r.mu.Lock()
		r.summary = describe(found)[keySummary]
		r.failing = slices.ContainsFunc(found, s.isUnserved)
		r.mu.Unlock()
		if slices.ContainsFunc(s.foreign, isUnanswered) {
			s.listed = time.Time{}
			continue
		}
		found = slices.DeleteFunc(found, func(x finding) bool { return x.message == f.notListedYet() })
		view, u := f.Log.View(), unjudged{}
		u.addPolicies(found)
		u.addLabelled(view, c.sources, found)
		u.addServices(view, c.sources, found)
		if err := c.noteUnjudged(ctx, u, since); err != nil {
			continue // the follower's loop reports it
		}
		since = s.listed
	}
}

// absentPolicyKinds returns the resources of policies that the API server is known not to serve. It refuses a list
// for a lack of rights before it looks at that.
func (c *Client) absentPolicyKinds(ctx context.Context) (resources []string) {
	ctx, cancel := context.WithTimeout(ctx, requestsWithin)
	defer cancel()
	d, err := c.discover(ctx)
	if err != nil {
		return nil
	}
	for _, p := range policyKinds {
		if served, err := d.find(ctx, p.resource.Group, p.kind.String()); served.Empty() && err == nil {
			resources = append(resources, p.resource.Resource)
		}
	}
	return resources
}

// isUnanswered reports whether a finding only says that the API server did not answer.
func isUnanswered(f finding) bool { return f.about.Kind == allGroups }

// noteLate appends a note about something that has happened after some time.
func (c *copying) noteLate(ctx context.Context, stream, text string, since time.Time) error {
	e := &eventpb.Event{EarliestUnixNs: unixNS(since), Payload: &eventpb.Event_Note{Note: &eventpb.Note{Stream: stream, Json: text}}}
	return c.append(ctx, []change{{Event: e, source: c.sources[0], name: stream}}, c.epoch)
}
