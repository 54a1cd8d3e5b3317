//go:build apiserver

package cluster

import (
	"context"
	"net/http"
	"testing"

	"github.com/varve-net/varve/internal/testkit/testwait"
)

// Without a leader, a node starts a pod if its log has all policies. Otherwise the pod waits until it has.
func TestPodWaitsForAnOlderPolicy(t *testing.T) {
	t.Parallel()
	k := newKubeCluster(t)
	voter, worker := k.addNode("n1", `{"node-role.kubernetes.io/control-plane": ""}`), k.addNode("n2", "{}")
	first := k.runPod(worker, "first")
	voter.Agent.Kill()
	k.speaks("without a leader", k.runPod(worker, "second").NS, first.addrs...)

	k.call(http.MethodPost, "/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies",
		`{"metadata": {"name": "shut"}, "spec": {"podSelector": {}, "policyTypes": ["Egress"]}}`)
	restarted := make(chan error, 1)
	go func() {
		err := testwait.Poll(t.Context(), func(context.Context) error { return logged(worker, "newest version of") })
		if err == nil {
			err = voter.Restart()
		}
		restarted <- err
	}()
	k.Must(refused(k.runPod(worker, "third").NS, first.addrs...))
	k.Must(<-restarted)
}
