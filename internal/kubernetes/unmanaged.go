package kubernetes

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/varve-net/varve/fsm"
	"github.com/varve-net/varve/internal/x/timing"
)

// The label of the pods of the cluster's DNS. It is the same in all installations of Kubernetes.
const (
	dnsLabel = "k8s-app"
	dnsApp   = "kube-dns"
)

const (
	// unmanagedFor is how long a pod must be unmanaged before it is restarted. It is also the time between
	// two restarts, so that other pods can answer meanwhile.
	unmanagedFor = 30 * time.Second
	// restartCooldown is how long to wait on a node after a restart, since its runtime may still use the other
	// network.
	restartCooldown = 5 * time.Minute
)

// restartUnmanaged restarts the pods of the cluster's DNS that another network has connected, so that varve
// connects them and can apply policy. Only DNS is restarted, since all other pods need it.
func (f *Follower) restartUnmanaged(ctx context.Context, pods *source) {
	since, rests := map[string]time.Time{}, map[string]time.Time{}
	for timing.Sleep(ctx, unmanagedFor/2) {
		found := unmanaged(pods, f.Log.View())
		now := time.Now()
		for uid := range since {
			if !slices.ContainsFunc(found, func(p unmanagedPod) bool { return p.uid == uid }) {
				delete(since, uid)
			}
		}
		for _, p := range found {
			if _, ok := since[p.uid]; !ok {
				since[p.uid] = now
			}
		}
		i := slices.IndexFunc(found, func(p unmanagedPod) bool { return now.Sub(since[p.uid]) >= unmanagedFor && now.After(rests[p.node]) })
		if i < 0 {
			continue
		}
		p := found[i]
		rests[p.node] = now.Add(restartCooldown)
		f.Logger.Info("restarting a pod of the cluster's DNS that another network has connected", "pod", p.name, "node", p.node)
		namespace, name, _ := strings.Cut(p.name, "/")
		uid := types.UID(p.uid)
		err := f.Client.core.Delete().Namespace(namespace).Resource("pods").Name(name).
			Body(&metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: &uid}}).Do(ctx).Error()
		if err != nil && !apierrors.IsNotFound(err) {
			f.Logger.Warn("cannot restart the pod; restart it by hand", "pod", p.name, "error", err)
		}
		clear(since) // start the time for the next pod
	}
}

type unmanagedPod struct{ name, uid, node string }

// unmanaged returns the pods of the cluster's DNS that run on nodes with varve, but have their addresses from
// another network.
func unmanaged(pods *source, view fsm.View) (found []unmanagedPod) {
	pods.eachIn(dnsPods, func(name string, w *desired) {
		set := w.event.GetWorkloadSet()
		if len(w.addresses) == 0 {
			return
		}
		if n, ok := view.Node(set.Node); !ok || n.Left {
			return
		}
		e, ok := view.Endpoint(fsm.EndpointRef{Namespace: set.Ref.Namespace, Name: set.Ref.Name})
		if !ok || !slices.Contains(w.addresses, e.IPv4) && !slices.Contains(w.addresses, e.IPv6) {
			found = append(found, unmanagedPod{name, set.Uid, set.Node})
		}
	})
	slices.SortFunc(found, func(a, b unmanagedPod) int { return cmp.Compare(a.name, b.name) })
	return found
}
