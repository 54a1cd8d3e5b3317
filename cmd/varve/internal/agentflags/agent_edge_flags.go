package agentflags

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/varve-net/varve/agent"
	"github.com/varve-net/varve/cmd/varve/internal/cmdline"
	"github.com/varve-net/varve/integrations/kubernetes"
	"github.com/varve-net/varve/internal/feature/apiroute"
)

// Values of --default-lb-service-ipam, the same as in Cilium.
const (
	lbIPAMPools = "lbipam"
	lbIPAMNone  = "none"
)

// edgeFlags say which objects for the addresses of load balancers the agent reads from Kubernetes, and how fast.
type edgeFlags struct {
	kubernetes.EdgeConfig
	defaultIPAM string
	qps, burst  int
	apiURLs     []string
	apiHosts    []string // of apiURLs
}

func (e *edgeFlags) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&e.Pools, "enable-lb-ipam", true, "with --kubernetes: LB-IPAM gives Services of type LoadBalancer their VIPs from CiliumLoadBalancerIPPools, if there are any")
	cmdline.AddChoiceFlag(cmd, &e.defaultIPAM, "default-lb-service-ipam", lbIPAMPools,
		"with --kubernetes: who serves load balancers without a loadBalancerClass: lbipam (the pools), or none (another controller)", lbIPAMPools, lbIPAMNone)
	flags.BoolVar(&e.L2, "enable-l2-announcements", false, "with --kubernetes: announce VIPs by ARP and NDP, as CiliumL2AnnouncementPolicies say")
	flags.BoolVar(&e.BGP, "enable-bgp-control-plane", false, "with --kubernetes: watch CiliumBGPClusterConfigs and the other BGP CRDs")
	flags.StringVar(&e.SecretsNamespace, "bgp-secrets-namespace", "kube-system", "with --kubernetes: namespace of the Secrets with the BGP passwords")
	flags.StringSliceVar(&e.apiURLs, "k8s-api-server-urls", nil,
		"with --kubernetes: URLs of the API server, separated by commas or spaces; they are tried before the pod's own address for it")
	flags.IntVar(&e.qps, "k8s-client-qps", 0, "with --kubernetes: most requests a second to each API group (0: 50, and no limit for writing the addresses of Services)")
	flags.IntVar(&e.burst, "k8s-client-burst", 0, "with --kubernetes: requests that may come at once, before --k8s-client-qps applies (0: 100)")
}

func (f *Agent) fillEdge(*agent.Config) error {
	for _, name := range []string{
		"enable-lb-ipam", "default-lb-service-ipam", "enable-l2-announcements", "enable-bgp-control-plane", "bgp-secrets-namespace", "k8s-client-qps", "k8s-client-burst",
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
