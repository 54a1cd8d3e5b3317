package kubernetes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	// nameTTL is how long an answer of the API server is used before it is asked again.
	nameTTL = 5 * time.Second
	// maxNames limits the cache. The names come from settings, so there are few.
	maxNames = 1024
)

// namedService is what the name of a Service stands for.
type namedService struct {
	addresses []netip.Addr
	alias     string // of the type ExternalName
}

// serviceNames finds Services by their DNS names. It asks the API server, because the cluster's DNS needs the agent.
type serviceNames struct {
	client func() (*Client, error)

	mu    sync.Mutex
	cache map[string]cachedName
}

type cachedName struct {
	service *namedService // nil: there is none
	at      time.Time
}

// lookup returns the Service that a pod in varve's namespace gets for a name, or nil.
func (n *serviceNames) lookup(ctx context.Context, name string) (*namedService, error) {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	short, complete := strings.CutSuffix(name, ".svc.cluster.local")
	if !complete {
		short, complete = strings.CutSuffix(name, ".svc")
	}
	labels := strings.Split(short, ".")
	if len(labels) > 3 || (complete && len(labels) == 1) {
		return nil, nil
	}
	s, err := n.cached(ctx, name, func(ctx context.Context, c *Client) (*namedService, error) {
		if !complete && len(labels) < 3 { // a pod's first search domain is its own namespace
			if s, err := c.namedService(ctx, append(labels, c.namespace)); s != nil || err != nil || len(labels) == 1 {
				return s, err
			}
		}
		return c.namedService(ctx, labels)
	})
	// A name such as minio.storage may also exist in the Internet. Longer ones are left to the DNS servers.
	if err != nil && !complete && len(labels) < 3 {
		return nil, fmt.Errorf("the API server does not say whether this is a Service: %w", err)
	}
	return s, nil
}

// dnsServers returns the servers of the cluster's DNS. They know other cluster domains than cluster.local, and stub domains.
func (n *serviceNames) dnsServers(ctx context.Context) (servers []string) {
	const selector = dnsLabel + "=" + dnsApp
	s, err := n.cached(ctx, selector, func(ctx context.Context, c *Client) (*namedService, error) {
		var list corev1.ServiceList
		err := c.core.Get().Namespace(metav1.NamespaceSystem).Resource("services").Param("labelSelector", selector).Do(ctx).Into(&list)
		s := &namedService{}
		for i := range list.Items {
			s.add(list.Items[i].Spec.ClusterIP)
		}
		return s, err
	})
	if err != nil {
		return nil
	}
	for _, a := range s.addresses {
		servers = append(servers, net.JoinHostPort(a.String(), "53"))
	}
	return servers
}

// cached returns the result of get. While the API server does not answer, it returns the last result.
func (n *serviceNames) cached(
	ctx context.Context, key string, get func(context.Context, *Client) (*namedService, error),
) (*namedService, error) {
	n.mu.Lock()
	last, known := n.cache[key]
	n.mu.Unlock()
	if known && time.Since(last.at) < nameTTL {
		return last.service, nil
	}
	c, err := n.client()
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	s, err := get(ctx, c)
	if err != nil && !known {
		return nil, err
	} else if err != nil {
		s = last.service
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cache == nil || len(n.cache) >= maxNames {
		n.cache = map[string]cachedName{}
	}
	n.cache[key] = cachedName{s, time.Now()}
	return s, nil
}

// namedService returns the Service for the labels SERVICE, NAMESPACE or HOST, SERVICE, NAMESPACE; nil if there is none.
func (c *Client) namedService(ctx context.Context, labels []string) (*namedService, error) {
	name, namespace, host := labels[len(labels)-2], labels[len(labels)-1], strings.Join(labels[:len(labels)-2], "")
	var service corev1.Service
	if err := c.core.Get().Namespace(namespace).Resource("services").Name(name).Do(ctx).Into(&service); apierrors.IsNotFound(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	s := &namedService{alias: service.Spec.ExternalName}
	if s.add(service.Spec.ClusterIPs...); host == "" && (s.alias != "" || s.addresses != nil) {
		return s, nil
	}
	list, err := c.objects.Resource(slicesResource).Namespace(namespace).
		List(ctx, metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=" + name})
	if err != nil {
		return nil, err
	}
	var all struct {
		Items []struct{ Endpoints []namedEndpoint }
	}
	text, err := list.MarshalJSON()
	if err = errors.Join(err, json.Unmarshal(text, &all)); err != nil {
		return nil, err
	}
	s = &namedService{}
	for i := range all.Items {
		for _, e := range all.Items[i].Endpoints {
			isReady := e.Conditions.Ready == nil || *e.Conditions.Ready
			if isReady && (host == "" || host == e.hostName()) {
				s.add(e.Addresses...)
			}
		}
	}
	if host != "" && s.addresses == nil {
		return nil, nil
	}
	return s, nil
}

// namedEndpoint has the fields of an EndpointSlice's endpoint that DNS uses.
type namedEndpoint struct {
	Addresses  []string
	Hostname   string
	Conditions struct{ Ready *bool }
}

// hostName returns the first label of an endpoint's DNS name. Without a host name, that is its address with dashes.
func (e namedEndpoint) hostName() string {
	if e.Hostname != "" {
		return e.Hostname
	}
	return strings.NewReplacer(".", "-", ":", "-").Replace(strings.Join(e.Addresses, ""))
}

// add skips what is no address, such as the cluster IP "None".
func (s *namedService) add(addresses ...string) {
	for _, text := range addresses {
		if a, err := netip.ParseAddr(text); err == nil {
			s.addresses = append(s.addresses, a)
		}
	}
}
