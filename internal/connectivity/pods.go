package connectivity

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/varve-net/varve/internal/kit/cli/exit"
	"github.com/varve-net/varve/internal/x/timing"
)

const (
	// A pod is stuck if it has got that many warnings, and has not started in that time. Others may still pull their image.
	stuckWarnings = 3
	stuckAfter    = 40 * time.Second
)

// awaitPods waits until all pods are ready, or one has ended or is stuck. They get half of the test's time.
func (r *run) awaitPods(ctx context.Context) (Result, error) {
	began := time.Now()
	for range timing.Every(ctx, pollInterval) {
		var list corev1.PodList
		if err := r.get(ctx, path(r.namespace, "pods"), &list); err != nil {
			return Result{}, fmt.Errorf("pods of the test: %w", err)
		}
		if len(list.Items) < len(r.pods) {
			return Result{}, fmt.Errorf("somebody has deleted pods of the namespace %s; run the test again", r.namespace)
		}
		waiting := slices.DeleteFunc(slices.Clone(list.Items), isReady)
		if len(waiting) == 0 {
			message := fmt.Sprintf("%d pods run, with the image %s", len(r.pods), r.template.Containers[0].Image)
			return Result{Name: podsCheck, State: OK, Message: message}, r.takeAddresses(list.Items)
		}
		var warnings corev1.EventList
		if err := r.get(ctx, path(r.namespace, "events?fieldSelector=type%3DWarning"), &warnings); err != nil {
			return Result{}, fmt.Errorf("events of the test's pods: %w", err)
		}
		waited := time.Since(began)
		lost := slices.DeleteFunc(waiting, func(p corev1.Pod) bool {
			stuck := waited > stuckAfter && occurrences(eventsOf(p, warnings)) >= stuckWarnings
			return !stuck && p.Status.Phase != corev1.PodFailed && waited < r.Timeout/2
		})
		if len(lost) > 0 {
			return notStarted(lost, warnings), nil
		}
	}
	return Result{}, ctx.Err()
}

func isReady(p corev1.Pod) bool {
	return len(p.Status.PodIPs) > 0 && slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

func (l *lab) takeAddresses(running []corev1.Pod) error {
	for _, found := range running {
		i := slices.IndexFunc(l.pods, func(p *pod) bool { return p.name == found.Name })
		if i < 0 {
			return fmt.Errorf("somebody has added the pod %s/%s; run the test again", l.namespace, found.Name)
		}
		for _, ip := range found.Status.PodIPs {
			address, err := netip.ParseAddr(ip.IP)
			if err != nil {
				return fmt.Errorf("pod %s: %w", found.Name, err)
			}
			l.pods[i].addresses = append(l.pods[i].addresses, address)
		}
	}
	return nil
}

func eventsOf(p corev1.Pod, all corev1.EventList) []corev1.Event {
	return slices.DeleteFunc(slices.Clone(all.Items), func(e corev1.Event) bool {
		return e.InvolvedObject.Kind != "Pod" || e.InvolvedObject.Name != p.Name
	})
}

func occurrences(events []corev1.Event) (n int32) {
	for _, e := range events {
		n += max(e.Count, 1)
	}
	return n
}

func notStarted(pods []corev1.Pod, warnings corev1.EventList) Result {
	result := Result{Name: podsCheck, State: Failed, Message: "some pods do not run, so no connection is tried"}
	for _, p := range pods {
		result.Details = append(result.Details, fmt.Sprintf("%s on %s: %s", p.Name, p.Spec.NodeName, whyNotReady(p, eventsOf(p, warnings))))
	}
	return result
}

func whyNotReady(p corev1.Pod, warnings []corev1.Event) string {
	for _, c := range p.Status.ContainerStatuses {
		ended := c.State.Terminated
		switch {
		case ended != nil && ended.ExitCode == exit.Usage:
			return "the release of varve in " + c.Image + " has no connectivity test; give --image"
		case ended != nil:
			return fmt.Sprintf("%s, exit code %d: %s", ended.Reason, ended.ExitCode, strings.TrimSpace(ended.Message))
		}
	}
	if len(warnings) > 0 {
		// The longest has the cause. Others only say that the kubelet tries again.
		e := slices.MaxFunc(warnings, func(a, b corev1.Event) int { return len(a.Message) - len(b.Message) })
		return e.Reason + ": " + e.Message
	}
	return strings.TrimSpace(fmt.Sprintf("%s %s", p.Status.Phase, p.Status.Message))
}
