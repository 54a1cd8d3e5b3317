package setting

// Heading is a section of the agent's help and of values.yaml.
type Heading struct {
	Title string
	Note  string // only values.yaml shows it
	place int
}

// The headings.
var (
	Common        = Heading{"Common flags", "", 0}
	Cluster       = Heading{"Cluster and Raft", "", 1}
	Access        = Heading{"Access and web UI", "", 2}
	Addresses     = Heading{"Addresses", "see docs/networking/addresses.md", 3}
	Routing       = Heading{"Routing and masquerading", "see docs/networking/routing.md", 4}
	Policy        = Heading{"Policy", "see docs/policy/network-policy.md", 5}
	Services      = Heading{"Services", "see docs/load-balancing/services.md", 6}
	LoadBalancers = Heading{"LB-IPAM, L2 announcements and BGP",
		"see docs/load-balancing/kubernetes.md. To switch a kind off is the same as to delete its objects", 7}
	Encryption  = Heading{"Encryption", "", 8}
	ClusterMesh = Heading{"Cluster mesh", "", 9}
	History     = Heading{"History, archive and JetStream", "", 10}
	Flows       = Heading{"Flows, metrics and logging", "", 11}
	DNSProxy    = Heading{"DNS proxy", "", 12}
	CNI         = Heading{"CNI and container runtimes", "", 13}
	Kubernetes  = Heading{"Kubernetes", "", 14}
	Datapath    = Heading{"Datapath tuning", "", 15}
	Maps        = Heading{"BPF maps and conntrack", "", 16}
	Pods        = Heading{"The pods", "", 17}
)
