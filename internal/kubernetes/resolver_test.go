package kubernetes

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"
	"k8s.io/client-go/rest"
)

// clientOf returns a client of a fake API server.
func clientOf(t *testing.T, serve http.HandlerFunc) *Client {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		serve(w, r)
	}))
	t.Cleanup(server.Close)
	c, err := NewClient(&rest.Config{Host: server.URL}, "kube-system")
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// dnsServer starts a server that knows the IPv4 addresses of some names. With nil it has stopped.
func dnsServer(t *testing.T, names map[string]string) string {
	t.Helper()
	conn, err := new(net.ListenConfig).ListenPacket(t.Context(), "udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	if names == nil {
		conn.Close()
		return conn.LocalAddr().String()
	}
	started := make(chan struct{})
	server := &dns.Server{PacketConn: conn, NotifyStartedFunc: func() { close(started) }}
	server.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response := new(dns.Msg).SetRcode(query, dns.RcodeNameError)
		if address, ok := names[query.Question[0].Name]; address == "refused" {
			response.Rcode = dns.RcodeRefused
		} else if ok {
			response = addressResponse(query, []netip.Addr{netip.MustParseAddr(address)})
		}
		_ = w.WriteMsg(response)
	})
	go func() { _ = server.ActivateAndServe() }()
	<-started
	t.Cleanup(func() { _ = server.Shutdown() })
	return conn.LocalAddr().String()
}

// resolves checks a lookup with a server in the pod's resolv.conf. want has the addresses, or a part of the error.
func resolves(t *testing.T, r *resolver, server, name, want string) {
	t.Helper()
	addresses, err := (&net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return r.dial(ctx, network, server)
	}}).LookupHost(t.Context(), name+".")
	slices.Sort(addresses)
	got := strings.Join(addresses, " ")
	wrongAnswer := err == nil && got != want
	wrongError := err != nil && !strings.Contains(err.Error(), want)
	if wrongAnswer || wrongError {
		t.Errorf("%s: %q, %v; want %s", name, got, err, want)
	}
}

func TestNamesOfServicesNeedNoDNS(t *testing.T) {
	t.Parallel()
	specs := map[string]string{
		"storage/services/minio":     `"clusterIPs": ["10.96.0.5", "fd00::5"]`,
		"storage/services/alias":     `"externalName": "s3.example.com"`,
		"storage/services/inner":     `"externalName": "minio.storage.svc.cluster.local"`,
		"kube-system/services/queue": `"clusterIPs": ["None"]`,
	}
	var down atomic.Bool
	c := clientOf(t, func(w http.ResponseWriter, r *http.Request) {
		switch spec, ok := specs[strings.TrimPrefix(r.URL.Path, "/api/v1/namespaces/")]; {
		case down.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case ok:
			fmt.Fprintf(w, `{"apiVersion": "v1", "kind": "Service", "spec": {%s}}`, spec)
		case r.FormValue("labelSelector") == "kubernetes.io/service-name=queue":
			fmt.Fprint(w, `{"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSliceList", "items": [{"endpoints": [
				{"addresses": ["10.0.0.1"], "hostname": "queue-0"}, {"addresses": ["10.0.0.2"]},
				{"addresses": ["10.0.0.3"], "conditions": {"ready": false}}]}]}`)
		case r.FormValue("labelSelector") == "k8s-app=kube-dns":
			fmt.Fprint(w, `{"apiVersion": "v1", "kind": "ServiceList", "items": [{"spec": {"clusterIP": "10.96.0.10"}}]}`)
		default:
			w.WriteHeader(http.StatusNotFound)
		}
	})
	names := &serviceNames{client: func() (*Client, error) { return c, nil }}
	r := &resolver{service: names.lookup, others: func(context.Context) []string { return nil }}
	node := dnsServer(t, map[string]string{
		"s3.example.com.": "192.0.2.1", "minio.storage.": "192.0.2.2",
		"other.storage.": "192.0.2.3", "nats.lan.": "192.0.2.4", "s3.example.org.": "192.0.2.5",
	})
	const minio = "10.96.0.5 fd00::5"
	for name, want := range map[string]string{
		"minio.storage": minio, "MinIO.storage.svc": minio, "minio.storage.svc.cluster.local": minio, "inner.storage": minio,
		"queue": "10.0.0.1 10.0.0.2", "queue-0.queue": "10.0.0.1", "10-0-0-2.queue.kube-system.svc": "10.0.0.2",
		"alias.storage": "192.0.2.1", "s3.example.com": "192.0.2.1", "nats.lan": "192.0.2.4",
		"minio.storage.svc.clusterset.local": "no such host", "queue-1.queue": "no such host",
	} {
		resolves(t, r, node, name, want)
	}
	if got := names.dnsServers(t.Context()); !slices.Equal(got, []string{"10.96.0.10:53"}) {
		t.Errorf("the cluster's DNS servers are %v", got)
	}
	down.Store(true)
	for key, x := range names.cache {
		names.cache[key] = cachedName{service: x.service}
	}
	for name, want := range map[string]string{
		"minio.storage": minio, "nats.lan": "192.0.2.4", "s3.example.org": "192.0.2.5", "other.storage": "the API server does not say",
	} {
		resolves(t, r, node, name, want)
	}
}

func TestNamesAreAskedOfTheNodeAndOfTheCluster(t *testing.T) {
	t.Parallel()
	node := dnsServer(t, map[string]string{"api.example.com.": "192.0.2.1"})
	cluster := dnsServer(t, map[string]string{"api.example.com.": "192.0.2.2", "minio.storage.svc.east.": "10.96.0.5"})
	stopped := dnsServer(t, nil)
	for _, c := range []struct{ own, other, name, want string }{
		{node, cluster, "api.example.com", "192.0.2.1"},
		{node, cluster, "minio.storage.svc.east", "10.96.0.5"},
		{node, stopped, "missing.example.com", "no such host"},
		{cluster, node, "api.example.com", "192.0.2.2"},
		{stopped, node, "api.example.com", "192.0.2.1"},
		{stopped, stopped, "api.example.com", "refused"},
	} {
		resolves(t, &resolver{others: func(context.Context) []string { return []string{c.other} }}, c.own, c.name, c.want)
	}
	// A lookup tries several search domains. It must not wait for a silent server in each of them.
	refusing := dnsServer(t, map[string]string{"api.example.com.": "refused"})
	r := &resolver{others: func(context.Context) []string { return []string{refusing} }}
	r.silent.Store(cluster, time.Now().Add(time.Hour))
	resolves(t, r, cluster, "api.example.com", "misbehaving")
}
