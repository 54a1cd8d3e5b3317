// Package othernet finds what other container networks have on a machine, and the commands that remove it. It only
// reads, in the network namespace of the calling thread.
package othernet

import (
	"regexp"
)

// Network has the names by which one recognises a container network. A nil pattern matches nothing.
type Network struct {
	Name string
	// Plugins are the types in its CNI configuration.
	Plugins []string
	// Daemons are the names of its process, of that one's container in Kubernetes, and the label app or k8s-app of that pod.
	Daemons []string

	devices    *regexp.Regexp // that it makes once for each node
	containers *regexp.Regexp // the host's ends of its containers' interfaces
	chains     string         // how the names of its iptables chains begin
	comments   string         // how the comments of its rules in built-in chains begin, if some of them are no jumps
	nested     bool           // its chains jump to each other
	tables     *regexp.Regexp // of nftables
	programs   *regexp.Regexp // of BPF
	pins       []string       // folders of the bpffs that hold the links of its programs
}

// The networks. The names are those in the sources of flannel (pkg/backend, pkg/trafficmngr), Calico
// (felix/rules, felix/dataplane/linux/dataplanedefs, felix/bpf/bpfdefs) and Cilium (pkg/datapath, pkg/socketlb).
var (
	Flannel = &Network{
		Name:    "flannel",
		Plugins: []string{"flannel", "bridge"},
		Daemons: []string{"flanneld", "kube-flannel", "flannel"},
		devices: regexp.MustCompile(`^flannel(\d+|(-v6)?\.\d+|\.ipip|-wg(-v6)?)$`),
		chains:  "FLANNEL-",
		tables:  regexp.MustCompile(`^flannel-ipv[46]$`),
	}
	Calico = &Network{
		Name:       "Calico",
		Plugins:    []string{"calico"},
		Daemons:    []string{"calico-node", "calico-felix"},
		devices:    regexp.MustCompile(`^(vxlan(-v6)?\.calico|wireguard\.cali|wg-v6\.cali|bpfin\.cali)$`),
		containers: regexp.MustCompile(`^cali[0-9a-f]{11}$`),
		chains:     "cali-",
		comments:   "cali:",
		nested:     true,
		tables:     regexp.MustCompile(`^calico$`),
		programs:   regexp.MustCompile(`^cali(co)?_`),
		pins:       []string{"ctlb", "tcx"},
	}
	Cilium = &Network{
		Name:       "Cilium",
		Plugins:    []string{"cilium-cni"},
		Daemons:    []string{"cilium-agent", "cilium"},
		devices:    regexp.MustCompile(`^cilium_(host|vxlan|geneve|wg0|ipip[46])$`),
		containers: regexp.MustCompile(`^lxc[0-9a-f]{12}$`),
		chains:     "CILIUM_",
		programs:   regexp.MustCompile(`^cil_`),
		pins:       []string{"cilium"},
	}
	// Bridge has the bridge cni0, unless the machine has flannel. Many runtimes use that plugin without a daemon.
	Bridge = &Network{Name: "the bridge plugin", Plugins: []string{"bridge"}}
	// Portmap has the DNAT rules for host ports whose containers are gone.
	Portmap = &Network{Name: "the portmap plugin"}

	networks = []*Network{Flannel, Calico, Cilium, Bridge, Portmap}
)

// networkWith returns the network whose pattern matches a name, or nil.
func networkWith(name string, pattern func(*Network) *regexp.Regexp) *Network {
	for _, n := range networks {
		if p := pattern(n); p != nil && p.MatchString(name) {
			return n
		}
	}
	return nil
}

func ofDevice(name string) *Network {
	return networkWith(name, func(n *Network) *regexp.Regexp { return n.devices })
}

func ofContainer(name string) *Network {
	return networkWith(name, func(n *Network) *regexp.Regexp { return n.containers })
}

func ofTable(name string) *Network {
	return networkWith(name, func(n *Network) *regexp.Regexp { return n.tables })
}

func ofProgram(name string) *Network {
	return networkWith(name, func(n *Network) *regexp.Regexp { return n.programs })
}
