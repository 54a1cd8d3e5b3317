package kubernetes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/varve-net/varve/fsm"
)

func TestSlicesThatTheLogLacks(t *testing.T) {
	t.Parallel()
	slice := func(name, service, port, address string) any {
		o := manifestOf(t, "discovery.k8s.io/v1", "EndpointSlice", name,
			fmt.Sprintf("addressType: IPv4, ports: [{%s, protocol: TCP}], endpoints: [{addresses: [%s]}]", port, address))
		o.SetLabels(map[string]string{"kubernetes.io/service-name": service})
		return o
	}
	const http = "name: http, port: 8080"
	a, b := slice("a", "web", http, "10.0.0.1"), slice("b", "web", http, "10.0.0.2")
	s := newStation(t)
	s.list("services", manifestOf(t, "v1", "Service", "web", `spec: {clusterIP: 10.96.0.9, clusterIPs: [10.96.0.9], ports: [{name: http, port: 80}]}`))
	s.list("endpointslices", a, b)
	for name, c := range map[string]struct {
		listed []any
		differ int
		want   string
	}{
		"equal":           {[]any{a, b}, 0, "http=1 http=2"},
		"replaced pod":    {[]any{a, slice("b", "web", http, "10.0.0.3")}, 1, "http=1 http=3"},
		"deleted":         {[]any{a}, 1, "http=1"},
		"renamed port":    {[]any{a, slice("c", "web", "name: www, port: 8080", "10.0.0.3")}, 2, "http=1 http=3"},
		"another port":    {[]any{a, slice("c", "web", "name: admin, port: 9090", "10.0.0.3")}, 2, "http=1 admin=3"},
		"unknown Service": {[]any{a, b, slice("c", "new", http, "10.0.0.3")}, 0, "http=1 http=2"},
		"moved away":      {[]any{a, slice("b", "new", http, "10.0.0.2")}, 1, "http=1"},
		"invalid":         {[]any{a, slice("b", "web", http, "nonsense")}, 0, "http=1 http=2"},
		"lost database":   {nil, 0, "http=1 http=2"},
	} {
		view := s.log.View()
		watched := newSource(t.Context(), s.sources["endpointslices"].kind, s.log.View, func() {})
		if _, listed := watched.lackingLists(view); listed {
			t.Fatal("it is listed at once")
		}
		if err := watched.Replace(c.listed, ""); err != nil {
			t.Fatal(err)
		}
		lists, _ := watched.lackingLists(view)
		view, err := view.WithBackends(lists, nil)
		var got []string
		for l, b := range view.BackendsOf(fsm.ServiceRef{Namespace: "shop", Name: "web"}) {
			got = append(got, fmt.Sprintf("%s=%d", l.Ports[0].Name, b.Addr.As4()[3]))
		}
		if err != nil || len(lists) != c.differ || strings.Join(got, " ") != c.want {
			t.Errorf("%s: %d lists give %v, %v", name, len(lists), got, err)
		}
	}
}
