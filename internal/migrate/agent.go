package migrate

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/varve-net/varve/internal/x/units"
)

// agentRefusal says why the agent would not start with a value, or an item of it, that the chart accepts. Otherwise it returns "".
func agentRefusal(path string, value any) string {
	s := text(value)
	switch {
	case strings.HasSuffix(path, "PodCIDRList"), strings.HasSuffix(path, "NativeRoutingCIDR"), strings.HasSuffix(path, ".nonMasqueradeCIDRs"):
		prefix, err := netip.ParsePrefix(s)
		if err != nil {
			return "it is no CIDR; write one such as 10.0.0.0/16"
		}
		if strings.HasSuffix(path, "PodCIDRList") && prefix != prefix.Masked() {
			return "it has bits after the prefix; write " + prefix.Masked().String()
		}
	case path == "k8sServiceHost" && !strings.Contains(s, "$("): // Kubernetes replaces $(NAME)
		if _, err := netip.ParseAddr(s); err != nil && len(validation.IsDNS1123Subdomain(strings.ToLower(strings.TrimSuffix(s, ".")))) > 0 {
			return "write an address or a DNS name, without a scheme, brackets or a port"
		}
	case path == "kubeProxyReplacementHealthzBindAddr" && s != "off":
		if _, _, err := net.SplitHostPort(s); err != nil {
			return "write an address and a port, such as [::]:10256"
		}
	case slices.Contains([]string{"bpf.ctTcpMax", "bpf.ctAnyMax", "bpf.fragmentsMapMax"}, path):
		if n, _ := strconv.ParseFloat(s, 64); n > math.MaxInt32 { // the schema refuses what is no number
			return "no map has so many entries"
		}
	case path == "dnsProxy.proxyResponseMaxDelay":
		if d, _ := units.ParseDuration(s); d <= 0 { // an invalid one is 0
			return "give more than 0"
		}
	case strings.HasPrefix(path, "extraConfig.bpf-ct-timeout-"):
		if d, err := units.ParseDuration(s); err != nil || d > 365*24*time.Hour {
			return "give at most 8760h"
		}
	}
	return ""
}

// dropMismatches takes out values that the chart accepts, but that do not work together.
func (t *translation) dropMismatches() {
	if text(t.carried["ipv4.enabled"]) == "false" && text(t.carried["ipv6.enabled"]) == "false" {
		t.drop("ipv4.enabled", Lacks, "pods need one IP family; set ipv6.enabled too")
	}
	for _, family := range []string{"IPv4", "IPv6"} {
		pool, mask := "ipam.operator.clusterPool"+family+"PodCIDRList", "ipam.operator.clusterPool"+family+"MaskSize"
		pools, _ := t.inForce(pool).([]any)
		if len(pools) == 0 {
			continue
		}
		prefix, _ := netip.ParsePrefix(text(pools[0]))                            // agentRefusal has checked it
		if bits, _ := strconv.Atoi(text(t.inForce(mask))); bits < prefix.Bits() { // the schema has checked it
			verdict := Invalid
			if t.isUndecided(pool) || t.isUndecided(mask) {
				verdict = Unknown
			}
			note := fmt.Sprintf("a node's range of /%d does not fit into the pool %s; set both %s and %s", bits, prefix, pool, mask)
			t.drop(pool, verdict, note)
			t.drop(mask, verdict, note)
		}
	}
	volumes, _ := t.carried["extraVolumes"].([]any)
	mounts, _ := t.carried["extraVolumeMounts"].([]any)
	names := map[string]bool{}
	for _, volume := range volumes {
		names[nameIn(volume)] = true
	}
	if i := slices.IndexFunc(mounts, func(mount any) bool { return !names[nameIn(mount)] }); i >= 0 {
		t.drop("extraVolumeMounts", Unknown, "extraVolumes lacks the volume "+nameIn(mounts[i])+"; set both yourself")
	}
}

func nameIn(item any) string {
	fields, _ := item.(map[string]any)
	return text(fields["name"])
}
