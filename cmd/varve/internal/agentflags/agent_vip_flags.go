package agentflags

import (
	"fmt"
	"strings"

	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/kit/apiroute"
	"github.com/varve-net/varve/internal/kubernetes"
)

// Values of --default-lb-service-ipam, the same as in Cilium.
const (
	lbIPAMPools = "lbipam"
	lbIPAMNone  = "none"
)

// edgeFlags say which objects for the addresses of load balancers the agent reads from Kubernetes, and how fast.
type edgeFlags struct {
	kubernetes.VIPSettings
	defaultIPAM string
	qps, burst  int
	apiURLs     []string
	apiHosts    []string // of apiURLs
}

func (f *Agent) fillEdge(*agent.Config) error {
	for _, name := range []string{
		"enable-lb-ipam", "default-lb-service-ipam", "enable-l2-announcements",
		"enable-bgp-control-plane", "bgp-secrets-namespace", "k8s-client-qps", "k8s-client-burst",
		"k8s-api-server-urls",
	} {
		if !f.kube && f.Given(name) {
			return fmt.Errorf("%s: it works only with --kubernetes; leave it out, since the objects of `varve service apply` need no switch", name)
		}
	}
	if f.edge.qps < 0 || f.edge.burst < 0 {
		return fmt.Errorf("k8s-client-qps and k8s-client-burst: %d and %d; give positive numbers, or 0 for the default", f.edge.qps, f.edge.burst)
	}
	hosts, err := apiroute.ParseURLs(strings.Join(f.edge.apiURLs, " "))
	if err != nil {
		return fmt.Errorf("k8s-api-server-urls: %w", err)
	}
	f.edge.apiHosts = hosts
	f.edge.NeedsClass = f.edge.defaultIPAM == lbIPAMNone
	return nil
}
