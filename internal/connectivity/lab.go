package connectivity

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/varve-net/varve/internal/x/timing"
)

// lab is what the test makes in the cluster. All of it is in one namespace.
type lab struct {
	id, namespace string
	// requested says that the namespace may exist.
	requested bool
	pods      []*pod
	// admitted are the external addresses that the ingress policy allows.
	admitted []netip.Addr
}

// role says which policy applies to a pod.
type role string

const (
	client   role = "client"
	server   role = "server"
	stranger role = "stranger"
)

// pod is a pod of the test.
type pod struct {
	name      string
	role      role
	node      *corev1.Node
	addresses []netip.Addr
	// A client has no service, and only a server has localService.
	service, localService corev1.Service
}

// SuffixLength is how many characters the name of the namespace has after [Test.NamespacePrefix].
const SuffixLength = 7

const (
	servicePort  = 80
	pollInterval = 250 * time.Millisecond
	// removeWithin is how long the test waits for Kubernetes to remove the namespace.
	removeWithin = time.Minute
)

func newLab(prefix string) lab {
	id := strings.ToLower(rand.Text())
	return lab{id: id, namespace: prefix + "-" + id[:SuffixLength-1]}
}

func (l *lab) podsOf(r role) []*pod {
	return slices.DeleteFunc(slices.Clone(l.pods), func(p *pod) bool { return p.role != r })
}

// create makes an object. An interruption does not cut the request short, or the object could appear after the clean-up.
func (r *run) create(ctx context.Context, path string, object, created any) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err := r.Cluster.Call(context.WithoutCancel(ctx), http.MethodPost, path, object, created); err != nil {
		return fmt.Errorf("POST %s: %w", path, err)
	}
	return nil
}

func (r *run) makeLab(ctx context.Context) error {
	r.requested = true
	if err := r.create(ctx, "/api/v1/namespaces", r.namespaceObject(), nil); err != nil {
		return err
	}
	serviceAccount := corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: account}}
	if err := r.create(ctx, path(r.namespace, "serviceaccounts"), serviceAccount, nil); err != nil {
		return err
	}
	if err := r.copyPullSecrets(ctx); err != nil {
		return err
	}
	for i := range r.nodes {
		for _, role := range []role{client, server, stranger} {
			p := &pod{name: fmt.Sprintf("%s-%c", role, 'a'+i), role: role, node: &r.nodes[i]}
			r.pods = append(r.pods, p)
			if err := r.makePod(ctx, p); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *run) makePod(ctx context.Context, p *pod) error {
	if p.role != client {
		if err := r.create(ctx, path(r.namespace, "services"), serviceObject(p), &p.service); err != nil {
			return err
		}
	}
	if p.role == server {
		if err := r.create(ctx, path(r.namespace, "services"), localServiceObject(p), &p.localService); err != nil {
			return err
		}
	}
	return r.create(ctx, path(r.namespace, "pods"), r.podObject(p), nil)
}

// copyPullSecrets copies the agents' secrets, since a pod can use only those of its namespace.
func (r *run) copyPullSecrets(ctx context.Context) error {
	for _, ref := range r.template.ImagePullSecrets {
		var secret corev1.Secret
		if err := r.get(ctx, path(r.Home, "secrets/"+ref.Name), &secret); err != nil {
			r.Warn(fmt.Sprintf("pull secret %s/%s: %v; the test's pods go without it", r.Home, ref.Name, err))
			continue
		}
		secret.ObjectMeta = metav1.ObjectMeta{Name: ref.Name}
		if err := r.create(ctx, path(r.namespace, "secrets"), secret, nil); err != nil {
			return err
		}
	}
	return nil
}

// removeLab removes the namespace, if this run has made it, and waits until it is gone.
func (r *run) removeLab(ctx context.Context) error {
	if !r.requested {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removeWithin)
	defer cancel()
	at := "/api/v1/namespaces/" + r.namespace
	var found corev1.Namespace
	err := r.get(ctx, at, &found)
	if apierrors.IsNotFound(err) || (err == nil && found.Labels[runLabel] != r.id) {
		return nil
	}
	if err == nil {
		err = r.Cluster.Call(ctx, http.MethodDelete, at, metav1.NewPreconditionDeleteOptions(string(found.UID)), nil)
	}
	if err != nil {
		return fmt.Errorf("namespace %s may be left: %w; run `kubectl delete namespace %[1]s`", r.namespace, err)
	}
	// Kubernetes begins some seconds later. If pods are still there then, it waits again.
	_ = r.Cluster.Call(ctx, http.MethodDelete, path(r.namespace, "pods"), nil, nil) // this only saves time
	for range timing.Every(ctx, pollInterval) {
		if apierrors.IsNotFound(r.get(ctx, at, nil)) {
			return nil
		}
	}
	r.Warn(fmt.Sprintf("Kubernetes has not yet removed the namespace %s; `kubectl describe namespace %[1]s` says why", r.namespace))
	return nil
}
