package server

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect"
	"github.com/google/go-cmp/cmp"

	varvev1 "github.com/varve-net/varve/api/varve/v1"
	"github.com/varve-net/varve/api/varve/v1/varvev1connect"
)

// A workload's pods are grouped by their labels. Each group names the policies of all kinds that select it.
func TestGetWorkload(t *testing.T) {
	k := newKit(t)
	transport := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", k.socket)
	}}
	defer transport.CloseIdleConnections()
	client := varvev1connect.NewWorkloadServiceClient(&http.Client{Transport: transport}, "http://agent")
	want := func(name, at string, lines ...string) {
		t.Helper()
		resp, err := client.Get(t.Context(), connect.NewRequest(&varvev1.GetWorkloadRequest{Name: name, At: at}))
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, g := range resp.Msg.Groups {
			got = append(got, fmt.Sprint(g.Pods, " ", g.Labels[0], " ", g.Policies))
		}
		for _, p := range resp.Msg.Policies {
			_, kind, _ := strings.Cut(p.Yaml, "kind: ")
			kind, _, _ = strings.Cut(kind, "\n")
			got = append(got, p.Name+" is a "+kind)
		}
		if diff := cmp.Diff(lines, got); diff != "" {
			t.Errorf("%s at %q (-want +got):\n%s", name, at, diff)
		}
	}

	k.endpoint(t, "web-0", "web", "10.1.0.2", 2)
	k.endpoint(t, "web-1", "canary", "10.1.0.3", 3)
	k.endpoint(t, "web-2", "web", "10.1.0.4", 4)
	k.endpoint(t, "web-cache", "web", "10.1.0.5", 5)
	before := fmt.Sprint(k.newest())
	const cilium = "{apiVersion: cilium.io/v2, kind: %s, metadata: {%s}, spec: {%s, ingress: [{}]}}"
	k.policy(t, fmt.Sprintf(cilium, "CiliumNetworkPolicy", "name: web", "endpointSelector: {matchLabels: {app: web}}"))
	k.policy(t, fmt.Sprintf(cilium, "CiliumNetworkPolicy", "name: all, namespace: other", "endpointSelector: {}"))
	k.policy(t, fmt.Sprintf(cilium, "CiliumClusterwideNetworkPolicy", "name: canary", "endpointSelector: {matchLabels: {app: canary}}"))
	k.policy(t, fmt.Sprintf(cilium, "CiliumClusterwideNetworkPolicy", "name: nodes", "nodeSelector: {}"))
	k.policy(t, `{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: floor},
  spec: {tier: Admin, priority: 1, subject: {namespaces: {}}}}`)

	want("default/web", "",
		"[default/web-0 default/web-2] k8s:app=web [clnp/floor cnp/default/web]",
		"[default/web-1] k8s:app=canary [ccnp/canary clnp/floor]",
		"ccnp/canary is a CiliumClusterwideNetworkPolicy",
		"clnp/floor is a ClusterNetworkPolicy",
		"cnp/default/web is a CiliumNetworkPolicy")
	want("default/web", before, "[default/web-0 default/web-2] k8s:app=web []", "[default/web-1] k8s:app=canary []")
	want("default/gone", "")
	_, err := client.Get(t.Context(), connect.NewRequest(&varvev1.GetWorkloadRequest{Name: "web"}))
	codeIs(t, err, connect.CodeInvalidArgument)
}
