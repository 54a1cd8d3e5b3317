package kubernetes

import (
	"net/netip"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/varve-net/varve/fsm/recorded"
)

// kubeProxy names its DaemonSet and kubeadm's ConfigMap.
const kubeProxy = "kube-proxy"

// proxyConfig has the fields of a KubeProxyConfiguration that decide whose connections get the node's address.
type proxyConfig struct {
	ClusterCIDR     string `json:"clusterCIDR"`
	DetectLocalMode string `json:"detectLocalMode"`
	IPTables        struct {
		MasqueradeAll bool `json:"masqueradeAll"`
	} `json:"iptables"`
	NFTables struct {
		MasqueradeAll bool `json:"masqueradeAll"`
	} `json:"nftables"`
}

// readNeighbours fills in what kube-proxy and NodeLocal DNSCache do beside the CNI.
func (s signs) readNeighbours(d *recorded.CNIProfile) {
	for i := range s.daemons {
		daemon := &s.daemons[i]
		_, args := daemon.program()
		switch name := daemon.Metadata.Name; {
		case name == kubeProxy && d.Name != recorded.Cilium: // Cilium translates a pod's packets before kube-proxy sees them
			s.readKubeProxy(d, args)
		case slices.Contains([]string{"node-local-dns", "nodelocaldns"}, name) && daemon.Spec.Template.Spec.HostNetwork:
			first, _, _ := strings.Cut(flagValue(args, "localip"), ",")
			d.DNSCache, _ = netip.ParseAddr(first) // without one, it is not known
		}
	}
}

func (s signs) readKubeProxy(d *recorded.CNIProfile, args []string) {
	var c proxyConfig
	for i := range s.proxyConfigs {
		_ = yaml.Unmarshal([]byte(s.proxyConfigs[i].Data["config.conf"]), &c) // kube-proxy would not start either
	}
	byFlag := slices.Contains(args, "--masquerade-all") || slices.Contains(args, "--masquerade-all=true")
	d.MasqueradesAll = byFlag || c.IPTables.MasqueradeAll || c.NFTables.MasqueradeAll
	if c.DetectLocalMode != "" && c.DetectLocalMode != "ClusterCIDR" {
		return
	}
	for text := range strings.SplitSeq(c.ClusterCIDR+","+flagValue(args, "cluster-cidr"), ",") {
		if p, err := netip.ParsePrefix(strings.TrimSpace(text)); err == nil {
			d.MasqueradesOutside = append(d.MasqueradesOutside, p)
		}
	}
}

// flagValue returns "" if some arguments lack a flag.
func flagValue(args []string, name string) string {
	for i, arg := range args {
		key, value, joined := strings.Cut(strings.TrimLeft(arg, "-"), "=")
		switch {
		case key != name:
		case joined:
			return value
		case i+1 < len(args):
			return args[i+1]
		}
	}
	return ""
}
