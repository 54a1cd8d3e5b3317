package kubernetes

import (
	"cmp"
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
	service := func(spec string) any {
		return manifestOf(t, "v1", "Service", "web", "spec: {clusterIP: 10.96.0.9, clusterIPs: [10.96.0.9], "+spec+"}")
	}
	const public = "type: NodePort, ports: [{name: http, port: 80, nodePort: 30080}]"
	s.list("services", service(public+", selector: {app: web}"))
	changed := map[string]string{
		"new selector":         public + ", selector: {app: green}",
		"made internal":        "ports: [{name: http, port: 80}], selector: {app: web}",
		"internal, other pods": "ports: [{name: http, port: 80}], selector: {app: secret}",
		"internal, other port": "ports: [{name: http, port: 80, targetPort: 22}], selector: {app: web}",
	}
	replaced := []any{a, slice("b", "web", http, "10.0.0.3")}
	s.list("endpointslices", a, b)
	for name, c := range map[string]struct {
		listed []any
		differ int
		want   string
	}{
		"equal":                {[]any{a, b}, 0, "http=1 http=2"},
		"replaced pod":         {replaced, 1, "http=1 http=3"},
		"new selector":         {replaced, 1, "http=1 http=3"},
		"made internal":        {replaced, 1, "http=1 http=3"},
		"internal, other pods": {replaced, 0, "http=1 http=2"},
		"internal, other port": {replaced, 0, "http=1 http=2"},
		"deleted":              {[]any{a}, 1, "http=1"},
		"renamed port":         {[]any{a, slice("c", "web", "name: www, port: 8080", "10.0.0.3")}, 2, "http=1 www=3 http=3"},
		"another port":         {[]any{a, slice("c", "web", "name: admin, port: 9090", "10.0.0.3")}, 2, "http=1 admin=3"},
		"unknown Service":      {[]any{a, b, slice("c", "new", http, "10.0.0.3")}, 0, "http=1 http=2"},
		"moved away":           {[]any{a, slice("b", "new", http, "10.0.0.2")}, 1, "http=1"},
		"invalid":              {[]any{a, slice("b", "web", http, "nonsense")}, 0, "http=1 http=2"},
		"lost database":        {nil, 0, "http=1 http=2"},
	} {
		view := s.log.View()
		watched := (&Follower{Client: s.Client, Logger: s.Logger}).newBackendWatch(t.Context(), s.log.View, func() {})
		if _, listed := watched.lacking(view); listed {
			t.Fatal("it is listed at once")
		}
		now := service(cmp.Or(changed[name], public+", selector: {app: web}"))
		if err := cmp.Or(watched.services.Replace([]any{now}, ""), watched.slices.Replace(c.listed, "")); err != nil {
			t.Fatal(err)
		}
		lists, _ := watched.lacking(view)
		view, err := view.WithBackends(lists, nil)
		var got []string
		for l, b := range view.BackendsOf(fsm.ServiceRef{Namespace: "shop", Name: "web"}) {
			for _, p := range l.Ports {
				got = append(got, fmt.Sprintf("%s=%d", p.Name, b.Addr.As4()[3]))
			}
		}
		if err != nil || len(lists) != c.differ || strings.Join(got, " ") != c.want {
			t.Errorf("%s: %d lists give %v, %v", name, len(lists), got, err)
		}
	}
}
