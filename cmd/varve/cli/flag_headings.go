package cli

import (
	"path"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// agentHeadings sorts the flags of `varve agent` for help and reference. A flag stands at the first pattern that matches it.
var agentHeadings = []struct{ title, patterns string }{
	{"Common flags", "config state-dir socket node-name cluster-name join token cni kubernetes log-level help"},
	{"Cluster and Raft", "cluster-address reset voter* zone node-labels node-report-interval node-silent-after leader-timeout upgrade-*"},
	{"Access and web UI", "*group ui-*"},
	{"Addresses", "enable-ipv? ipam ipv?-range cluster-pool-* node-ip"},
	{"Routing and masquerading", "routing-mode auto-direct-node-routes tunnel-port mtu *-masquerade *-native-routing-cidr *ip-masq-* open-host-firewall"},
	{"Policy", "enable-policy policy-* kube-apiserver groups-*"},
	{"Services", "kube-proxy-* devices bpf-lb-* cgroup-root"},
	{"LB-IPAM, L2 announcements and BGP", "*-ipam enable-l2-* *bgp-*"},
	{"Encryption", "*ipsec* *encrypt*"},
	{"Cluster mesh", "clustermesh-* clusterset-*"},
	{"History, archive and JetStream", "history-* witness-file archive* jetstream* snapshot-* checkpoint-*"},
	{"Flows, metrics and logging", "flow-store-* hubble-* *prometheus-* log-*"},
	{"DNS proxy", "dns-* tofqdns-*"},
	{"CNI and container runtimes", "cni-* flannel-* manage-existing-containers"},
	{"Kubernetes", "k8s-* disable-endpoint-crd"},
	{"Datapath tuning", "datapath-mode ipvlan-* *-big-tcp enable-bbr* sockops-* drift-interval"},
	{"BPF maps and conntrack", "bpf-*"},
}

// noHeading is the title of the flags that have no heading.
const noHeading = "Flags"

// flagSection has the flags below one heading.
type flagSection struct {
	title string
	flags *pflag.FlagSet
}

// flagSections returns the flags of a command by heading. The last section has those without one.
func flagSections(cmd *cobra.Command) (sections []flagSection) {
	all := cmd.LocalFlags()
	placed := map[*pflag.Flag]bool{}
	add := func(title, patterns string) {
		flags := pflag.NewFlagSet(title, pflag.ContinueOnError)
		flags.SortFlags = false
		for pattern := range strings.FieldsSeq(patterns) {
			all.VisitAll(func(f *pflag.Flag) {
				matches, _ := path.Match(pattern, f.Name) // a bad pattern leaves flags without a heading, which a test finds
				if matches && !placed[f] {
					placed[f] = true
					flags.AddFlag(f)
				}
			})
		}
		sections = append(sections, flagSection{title: title, flags: flags})
	}
	if commandName(cmd) == "agent" {
		for _, heading := range agentHeadings {
			add(heading.title, heading.patterns)
		}
	}
	add(noHeading, "*")
	return sections
}
