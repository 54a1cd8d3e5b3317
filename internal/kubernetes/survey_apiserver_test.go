//go:build apiserver

package kubernetes

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/varve-net/varve/internal/testkit/testlog"
)

// A real API server must accept the condition, the events and the ConfigMap, also for a kind whose definition
// comes later.
func TestFindingsReachAnAPIServer(t *testing.T) {
	s := newAPIServer(t)
	c := s.client()
	s.await("the namespace of varve", func() bool {
		return c.core.Post().Namespace(c.namespace).Resource("configmaps").
			Body(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: findingsMap}}).Do(t.Context()).Error() == nil
	})
	l, _ := testlog.Open(t)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	f := &Follower{
		Client: s.client(), Log: l, Cluster: testlog.Cluster, Node: "n1",
		Authority: "authority", Addresses: func() []string { return []string{"192.0.2.1:4747"} },
		Logger: slog.New(slog.DiscardHandler),
	}
	go func() { defer close(done); f.Run(ctx) }()
	defer func() { cancel(); <-done }()
	s.await("a summary without findings", func() bool { return strings.HasPrefix(summaryOf(ctx, c), "varve serves all") })

	s.apply(c, cilium, `{"apiVersion": "cilium.io/v2", "kind": "CiliumNetworkPolicy", "metadata": {"namespace": "default", "name": "mail"},
		"spec": {"endpointSelector": {},
		"ingress": [{"toPorts": [{"ports": [{"port": "9092", "protocol": "TCP"}], "rules": {"kafka": [{"topic": "t"}]}}]}]}}`)
	gateways := schema.GroupVersionResource{Group: "cilium.io", Version: "v2", Resource: "ciliumegressgatewaypolicies"}
	definitions := schema.GroupVersionResource{Group: "apiextensions.k8s.io", Version: "v1", Resource: "customresourcedefinitions"}
	_, err := c.objects.Resource(definitions).
		Create(ctx, definition(gateways, "Cluster", "CiliumEgressGatewayPolicy", "ciliumegressgatewaypolicy"), metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s.await("the definition", func() bool { _, err := c.objects.Resource(gateways).List(ctx, metav1.ListOptions{}); return err == nil })
	s.apply(c, gateways, `{"apiVersion": "cilium.io/v2", "kind": "CiliumEgressGatewayPolicy", "metadata": {"name": "out"}, "spec": {}}`)

	const want = "policies in force only in part: CiliumNetworkPolicy default/mail; ignored objects: CiliumEgressGatewayPolicy out; `kubectl"
	s.await("both in the summary", func() bool { return strings.HasPrefix(summaryOf(ctx, c), want) })
	s.await("the condition", func() bool {
		o, err := c.objects.Resource(cilium).Namespace(defaultNS).Get(ctx, "mail", metav1.GetOptions{})
		return err == nil && strings.Contains(fmt.Sprint(o.Object["status"]), "reason:"+reasonReduced)
	})
	s.await("one event for each", func() bool {
		var events corev1.EventList
		err := c.core.Get().Namespace(defaultNS).Resource("events").Param("fieldSelector", "source=varve").Do(ctx).Into(&events)
		hasTwo := err == nil && len(events.Items) == 2
		return hasTwo && events.Items[0].Reason == reasonReduced && events.Items[1].Reason == "Ignored"
	})
}
