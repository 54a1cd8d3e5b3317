package agentflags

import (
	"time"

	"github.com/varve-net/varve/cluster/mesh"
	"github.com/varve-net/varve/internal/agent"
)

// addNetwork adds the settings for the addresses and paths of packets.
func (f *Agent) addNetwork(l *list, cfg *agent.Config) {
	l.heading("Addresses", "see docs/networking/addresses.md")
	add(l, &cfg.EnableIPv4, "enable-ipv4", true,
		"give endpoints IPv4 addresses; unless this is given, a new Kubernetes cluster without IPv4 gets none").
		helm("ipv4.enabled").comment("IPv4 for pods; auto: if Kubernetes or the running cluster has it").
		preset("auto").example(true).schema(isAutoOrBool)
	add(l, &cfg.EnableIPv6, "enable-ipv6", true,
		"give endpoints IPv6 addresses; unless this is given, a host or a new Kubernetes cluster without IPv6 gets none").
		helm("ipv6.enabled").comment("IPv6 for pods, on the nodes that have IPv6; auto: if Kubernetes or the running cluster has it").
		preset("auto").example(false).
		schema(isAutoOrBool).when(`eq .Values.ipv6.enabled "false"`)
	add(l, &cfg.WantIPv6, "want-ipv6", false,
		"give endpoints IPv6 addresses also in a Kubernetes cluster without IPv6; a host without IPv6 continues without them").
		noValue("ipv6.enabled=true gives it")
	l.choice(&f.ipam, "ipam", ipamPool, "where this node's pod CIDR comes from: cluster-pool, or kubernetes (spec.podCIDRs of its Node)",
		ipamPool, ipamKubernetes).
		helm("ipam.mode").comment("pods get addresses from spec.podCIDRs of their Node; or cluster-pool").
		preset("kubernetes").example("cluster-pool").always()
	l.custom(prefixValue{&cfg.IPv4Range}, "ipv4-range",
		"IPv4 pod CIDR of this node; its first address is the gateway's (default one from the cluster's pool)").
		noValue(fromKubernetes)
	l.custom(prefixValue{&cfg.IPv6Range}, "ipv6-range",
		"IPv6 pod CIDR of this node; its first address is the gateway's (default one from the cluster's pool)").
		noValue(fromKubernetes)
	l.group("ipam.operator",
		"one IPv4 and one IPv6 pool, for a new cluster with the mode cluster-pool; `varve cluster pools` changes them later").
		wants("ipam.mode=cluster-pool")
	add(l, &cfg.IPv4Pool.CIDR, "cluster-pool-ipv4-cidr", "",
		"for a new cluster: the IPv4 pool from which each node gets its pod CIDR (default 10.244.0.0/16)").
		helm("ipam.operator.clusterPoolIPv4PodCIDRList").preset("[10.244.0.0/16]").when(withPool).
		schema(`minItems: 1, maxItems: 1, items: {type: string, pattern: "^[0-9]+(\\.[0-9]+){3}/[0-9]+$"}`)
	add(l, &cfg.IPv4Pool.MaskSize, "cluster-pool-ipv4-mask-size", 0,
		"for a new cluster: prefix length of a node's IPv4 pod CIDR (default 24)").
		helm("ipam.operator.clusterPoolIPv4MaskSize").preset("24").example(25).when(withPool).schema("maximum: 30")
	add(l, &cfg.IPv6Pool.CIDR, "cluster-pool-ipv6-cidr", "",
		"for a new cluster: the IPv6 pool from which each node gets its pod CIDR (default fd00:10:244::/48)").
		helm("ipam.operator.clusterPoolIPv6PodCIDRList").preset(`["fd00:10:244::/48"]`).when(withPool).
		schema(`minItems: 1, maxItems: 1, items: {type: string, pattern: "^[0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]+$"}`)
	add(l, &cfg.IPv6Pool.MaskSize, "cluster-pool-ipv6-mask-size", 0,
		"for a new cluster: prefix length of a node's IPv6 pod CIDR (default 64)").
		helm("ipam.operator.clusterPoolIPv6MaskSize").preset("64").example(120).when(withPool).schema("maximum: 126")
	add(l, &f.nodeIPs, "node-ip", nil, "address of this host, repeatable (default those of its interfaces)").noValue(fromKubernetes)

	l.heading("Routing and masquerading", "see docs/networking/routing.md")
	l.choice(&f.routing, "routing-mode", routingTunnel, "how containers' packets reach other nodes: tunnel (VXLAN), "+
		"or native (unchanged, if the other node is native too)", routingTunnel, routingNative).
		helm("routingMode").comment("native: packets go to other nodes unchanged").example("native").
		needs("encryption.enabled=false") // encrypted packets use the tunnel
	add(l, &cfg.DirectRoutes, "auto-direct-node-routes", true, "with --routing-mode native: "+
		"add routes to nodes in the same L2 segment, and use the tunnel to others; false: the network has routes to all nodes").
		helm("autoDirectNodeRoutes").comment("with routingMode native: add routes to nodes in the same L2 segment, and use the tunnel to others").
		preset("false").example(true).when(`eq .Values.routingMode "native"`).needs("routingMode=native")
	l.value("tunnelProtocol", "vxlan", "the only one").schema("enum: [vxlan]")
	// Not always: the agent's default depends on --cni-chaining-mode.
	add(l, &cfg.TunnelPort, "tunnel-port", agent.DefaultTunnelPort, "UDP port of the VXLAN tunnel between nodes, "+
		"the same on all of them (with --cni-chaining-mode the default is 8473, since flannel uses 8472)").
		helm("tunnelPort").
		comment("UDP port of the VXLAN tunnel between nodes; with cni.chainingMode, 8473 is used in place of 8472").example(4789).
		schema("maximum: 65535")
	add(l, &cfg.MTU, "mtu", 0,
		"MTU of the endpoints' interfaces, in bytes (default: the largest that fits the network; a larger one is lowered)").
		helm("MTU").example(1400).schema("maximum: 65535, if: {not: {const: 0}}, then: {minimum: 1280}")
	add(l, &cfg.IPv4Masquerade, "enable-ipv4-masquerade", true, "masquerade (SNAT) IPv4 packets that leave the cluster to the node's address").
		helm("enableIPv4Masquerade").example(false).always()
	add(l, &cfg.IPv6Masquerade, "enable-ipv6-masquerade", true, "masquerade (SNAT) IPv6 packets that leave the cluster to the node's address").
		helm("enableIPv6Masquerade").example(false).always()
	add(l, &f.services.Masquerade, "enable-bpf-masquerade", false,
		"masquerade with eBPF programs at the node's NICs (--devices) instead of nftables; needs --kube-proxy-replacement").
		helm("bpf.masquerade").comment("masquerade with eBPF programs instead of nftables").example(true).needs("kubeProxyReplacement=true")
	l.custom(prefixValue{&cfg.IPv4NativeRouting}, "ipv4-native-routing-cidr",
		"IPv4 CIDR that has a route back to endpoints: packets to it are not masqueraded").
		helm("ipv4NativeRoutingCIDR").example("10.0.0.0/8").schema(`pattern: "^([0-9]+(\\.[0-9]+){3}/[0-9]+)?$"`)
	l.custom(prefixValue{&cfg.IPv6NativeRouting}, "ipv6-native-routing-cidr",
		"IPv6 CIDR that has a route back to endpoints: packets to it are not masqueraded").
		helm("ipv6NativeRoutingCIDR").example("fd00::/8").schema(`pattern: "^([0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]+)?$"`)
	add(l, &f.masq, "enable-ip-masq-agent", false,
		"do not masquerade packets to the CIDRs in ip-masq-agent's configuration file, which is read again when it changes").
		helm("ipMasqAgent.enabled").comment("do not masquerade packets to the CIDRs in ipMasqAgent.config").example(true)
	add(l, &cfg.MasqFile, "ip-masq-agent-config-path", agent.DefaultMasqFile,
		"ip-masq-agent's configuration file; if it is missing, its defaults are used: private and reserved IPv4 CIDRs").
		noValue(fixedByMounts).file()
	l.value("ipMasqAgent.config", "{}",
		"such as nonMasqueradeCIDRs: [10.0.0.0/8]; {}: those of the ConfigMap ip-masq-agent, or private and reserved IPv4 CIDRs").
		schema(isMasqConfig).needs("ipMasqAgent.enabled=true")
	add(l, &f.openHostFirewall, "open-host-firewall", true,
		"if the host's firewall drops forwarded packets, add rules to it that accept those of containers").
		helm("openHostFirewall").example(false)

	l.heading("Policy", "see docs/policy/network-policy.md")
	add(l, &cfg.EnablePolicy, "enable-policy", "", "which endpoints of this node are isolated: "+
		"default (those that a policy selects), always (all) or never (no policy is enforced) (default \"default\")").
		helm("policyEnforcementMode").comment("always: also isolate pods that no policy selects; never: enforce nothing").preset("default").
		schema("enum: [default, always, never]")
	add(l, &cfg.PolicyAuditMode, "policy-audit-mode", false,
		"do not drop the packets of this node's endpoints that policy denies; only report them").
		helm("policyAuditMode").example(true).always()
	l.choice(&cfg.PolicyDenyResponse, "policy-deny-response", "none",
		"what a pod gets if policy denies its packet: none, or icmp (an error, so that it fails at once)", "none", "icmp").
		helm("policyDenyResponse").example("icmp")
	add(l, &f.peers.cidrMatch, "policy-cidr-match-mode", "", "what a CIDR in a policy matches in the cluster, as a list: "+
		"nodes (in all rules), cilium (nodes in no rule), pods (in an ipBlock, on an agent with --kubernetes) "+
		"(default: nodes, in deny rules and ipBlocks)").
		helm("policyCIDRMatchMode").
		comment(`deny rules and ipBlocks match nodes; nodes: all CIDRs do; cilium: none does; pods: an ipBlock matches pods; or a list`).
		example("nodes").
		schema(isCIDRMatchMode)
	l.group("ingressEntity", "the pods of your controller for Ingress or Gateway API, which count as the entity ingress in Cilium's policies")
	add(l, &f.peers.ingressNamespace, "ingress-entity-namespace", "",
		"the namespace of the endpoints that count as the entity ingress (default none does)").
		helm("ingressEntity.namespace").example("traefik")
	add(l, &f.peers.ingressSelector, "ingress-entity-pod-selector", "",
		"with --ingress-entity-namespace: only the endpoints with these labels, as for kubectl -l (default all)").
		helm("ingressEntity.podSelector").example("app.kubernetes.io/name=traefik").needs("ingressEntity.namespace=...")
	add(l, &cfg.KubeAPIServer, "kube-apiserver", false, "the Kubernetes API server runs on this host").noValue(fromKubernetes)
	l.value("hostFirewall.enabled", "true", "policies with a nodeSelector always apply").schema(isTrue)
	l.value("k8sClusterNetworkPolicy.enabled", "true", "ClusterNetworkPolicy always applies, once you have installed its CRD").schema(isTrue)
	l.value("nodeSelectorLabels", "true", "policies can always select nodes as peers by their labels").schema(isTrue)
	l.group("groups", "for toGroups and fromGroups")
	l.value("groups.machines", "{}", "GROUP: {MACHINE: [ADDRESS, ...]}").
		schema("additionalProperties: {type: object, additionalProperties: {type: array, items: {type: string}}}")
	add(l, &cfg.GroupsFile, "groups-file", "",
		"YAML file with groups of machines for toGroups and fromGroups: GROUP: {MACHINE: [ADDRESS, ...]}")
	add(l, &cfg.GroupsInterval, "groups-interval", 5*time.Minute, "how often to ask AWS which machines its groups have").
		helm("groups.interval").example("1m")

	l.heading("Services", "see docs/load-balancing/services.md")
	add(l, &f.kubeProxyReplacement, "kube-proxy-replacement", true,
		"handle Services instead of kube-proxy; false: kube-proxy or another program does").
		helm("kubeProxyReplacement").always()
	add(l, &cfg.ProxyHealthAddress, "kube-proxy-replacement-healthz-bind-address", "", "[ADDRESS]:PORT where load "+
		"balancers ask for /healthz, as they would ask kube-proxy; off: nowhere (default :10256 with --kubernetes, else off)").
		helm("kubeProxyReplacementHealthzBindAddr").
		comment(`where load balancers ask for /healthz; "": port 10256; "off": nowhere`).example("0.0.0.0:10257").
		schema(`pattern: "^(|off|[^ ]*:[0-9]+)$"`).needs("kubeProxyReplacement=true")
	add(l, &f.services.Devices, "devices", nil, "NIC where clients on other machines reach services, repeatable; "+
		"eth+ is each that begins with eth, and !eth1 leaves one out (default those with a default route or an address)")
	l.value("devices", "[]", `NICs where clients outside reach NodePorts, such as eth0, bond+ or "!eth1"; `+
		`[]: those with a default route or an address`).schema(isDevices)
	add(l, &f.services.Sockets, "bpf-lb-sock", true,
		"socket LB: choose a service's backend when a process connects; false: DNAT each packet, which works only for containers").
		helm("socketLB.enabled").example(false)
	add(l, &f.services.HostSockets, "bpf-lb-sock-hostns-only", false,
		"use socket LB only for the node's own processes, and DNAT containers' packets; for Kata and gVisor").
		helm("socketLB.hostNamespaceOnly").comment("true for Kata, gVisor and service meshes that need the ClusterIP").example(true).always()
	l.choice(&f.algorithm, "bpf-lb-algorithm", "random", "how clients on other machines get a backend: random, "+
		"or maglev (every node chooses the same backend for a connection)", "random", "maglev").
		helm("loadBalancer.algorithm").example("maglev").needs("kubeProxyReplacement=true")
	l.choice(&cfg.LBMode, "bpf-lb-mode", "snat", "how clients on other machines reach a backend on another node: snat (with "+
		"this node's address), dsr (direct server return: with their own address, and the backend's node replies), or hybrid (dsr for TCP only)",
		"snat", "dsr", "hybrid").
		helm("loadBalancer.mode").example("hybrid").needs("kubeProxyReplacement=true").needs("bpf.datapathMode=veth")
	add(l, &f.maglevTableSize, "bpf-lb-maglev-table-size", 16381,
		"size of a service's maglev table: a prime number, at least 100 times the number of its backends").
		helm("maglev.tableSize").example(65521).schema("enum: [251, 509, 1021, 2039, 4093, 8191, 16381, 32749, 65521, 131071]").
		needs("loadBalancer.algorithm=maglev")
	add(l, &cfg.CgroupRoot, "cgroup-root", "",
		"cgroup2 whose processes use socket LB, or a folder where one can be mounted (default the mounted one)")
	l.value("cgroup.hostRoot", "/sys/fs/cgroup", "where the nodes have cgroup2").schema(isPath)
	l.value("externalIPs.enabled", "true", "always, with kubeProxyReplacement").schema(isTrue)

	l.heading("LB-IPAM, L2 announcements and BGP",
		"see docs/load-balancing/kubernetes.md. To switch a kind off is the same as to delete its objects")
	add(l, &f.edge.Pools, "enable-lb-ipam", true,
		"with --kubernetes: LB-IPAM gives Services of type LoadBalancer their VIPs from CiliumLoadBalancerIPPools, if there are any").
		helm("enableLBIPAM").example(false)
	l.choice(&f.edge.defaultIPAM, "default-lb-service-ipam", lbIPAMPools, "with --kubernetes: "+
		"who serves load balancers without a loadBalancerClass: lbipam (the pools), or none (another controller)", lbIPAMPools, lbIPAMNone).
		helm("defaultLBServiceIPAM").example("none")
	add(l, &f.edge.L2, "enable-l2-announcements", false,
		"with --kubernetes: announce VIPs by ARP and NDP, as CiliumL2AnnouncementPolicies say").
		helm("l2announcements.enabled").
		comment(
			"announce VIPs by ARP and NDP, as CiliumL2AnnouncementPolicies say. varve uses no Leases for them, so there are no timers to set",
		).
		example(true).needs("kubeProxyReplacement=true")
	add(l, &cfg.BGPSpeaker, "bgp-speaker", "", "who starts the program varve-bgp while the node has BGP: "+
		"child (the agent) or external (another program, such as systemd) (default \"child\")")
	add(l, &cfg.BGPPasswordsDir, "bgp-passwords-dir", "",
		"folder with a file for each password of BGP sessions, named like its authSecretRef (default: Secrets of Kubernetes)").
		noValue("Secrets have the passwords")
	add(l, &cfg.PolicySecretsDir, "policy-secrets-dir", "", "folder with a file NAMESPACE/NAME for each secret that an HTTP rule names "+
		"(default: /etc/varve/secrets, or the Secrets of Kubernetes)").noValue("Secrets have the values")
	l.value("policySecrets", "[]", "the Secrets that HTTP rules name, each as NAMESPACE/NAME. Every node may read them").
		schema(`items: {type: string, pattern: "^[-a-z0-9]+/[-.a-z0-9]+$"}`)
	add(l, &f.edge.BGP, "enable-bgp-control-plane", false, "with --kubernetes: watch CiliumBGPClusterConfigs and the other BGP CRDs").
		helm("bgpControlPlane.enabled")
	l.group("bgpControlPlane.secretsNamespace", "for the BGP passwords only. Every node may read the Secrets there").
		needs("bgpControlPlane.enabled=true")
	add(l, &f.edge.SecretsNamespace, "bgp-secrets-namespace", "varve-bgp",
		"with --kubernetes: namespace of the Secrets with the BGP passwords").
		helm("bgpControlPlane.secretsNamespace.name").example("bgp").schema(`pattern: "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"`)
	l.value("bgpControlPlane.secretsNamespace.create", "false", "the chart always creates the default one, and never deletes any")
	l.value("bgpControlPlane.secretsNamespace.secrets", "[]", "the only Secrets there that nodes may read. Empty: all").
		schema(`items: {type: string, minLength: 1}`)
	l.value("bgpControlPlane.resources", "{requests: {cpu: 10m, memory: 32Mi}}",
		"of the container with the BGP speaker; see docs/load-balancing/bgp.md").
		schema(isResources)

	l.heading("Encryption", "")
	l.group("encryption", "IPsec for packets from pods to other nodes; see docs/networking/ipsec.md")
	add(l, &f.ipsec, "enable-ipsec", false,
		"encrypt containers' packets to other nodes with the kernel's IPsec; they then use the tunnel, even with --routing-mode native").
		helm("encryption.enabled").comment("encrypt with the kernel's IPsec")
	l.value("encryption.type", "ipsec", "the only one").schema("enum: [ipsec]")
	l.group("encryption.ipsec", "").wants("encryption.enabled=true")
	l.choice(&f.keySource, "ipsec-key-source", keysFromFile, "with --enable-ipsec: file (--ipsec-key-file), certificates (of the nodes; "+
		"no file is needed), or both (the file only for nodes without certificates)", keysFromFile, keysFromCertificates, keysFromBoth).
		helm("encryption.ipsec.keySource").
		comment("file: the Secret of secretName; certificates: those of the nodes, so no Secret is needed; " +
			"both: certificates, and the Secret for nodes without").
		when(withEncryption).needs("encryption.enabled=true")
	add(l, &f.encryption.KeyFile, "ipsec-key-file", agent.DefaultKeyFile, "file with the IPsec keys that all nodes share, "+
		"read again when it changes; a line is ID rfc4106(gcm(aes)) KEY 128, the last one is preferred").
		file()
	l.value("encryption.ipsec.secretName", "varve-ipsec-keys", "Cilium's cilium-ipsec-keys has the same format")
	l.value("encryption.ipsec.keyFile", "keys", "")
	add(l, &f.encryption.Strict, "enable-encryption-strict-mode", false,
		"with --enable-ipsec: drop packets to and from nodes that do not encrypt yet").
		helm("encryption.strictMode.enabled").when(withEncryption).needs("encryption.enabled=true")
	add(l, &f.encryption.Nodes, "encrypt-node", false,
		"with --enable-ipsec: also encrypt the nodes' own packets, not only those of their containers").
		helm("encryption.nodeEncryption").when(withEncryption).needs("encryption.enabled=true")
	add(l, &f.exempt, "encrypt-node-exempt-ports", nil, "with --encrypt-node: port of this node that stays in clear text, "+
		"because machines need it before their agent runs, repeatable: 22, 53/udp").
		helm("encryption.nodeEncryptionExemptPorts").
		comment("further ports that stay in clear text, because a node needs them before its agent runs, such as [22, 53/udp]").
		schema(`maxItems: 8, items: {type: [integer, string], minimum: 1, maximum: 65535, pattern: "^[0-9]+(/(tcp|udp|TCP|UDP))?$"}`).
		needs("encryption.nodeEncryption=true")

	l.heading("Cluster mesh", "")
	l.group("clustermesh", "connections to other clusters; see docs/networking/clustermesh.md")
	add(l, &cfg.ClusterMeshConfig, "clustermesh-config", "", "folder with a file NAME.json for each cluster to connect with, "+
		"such as a mounted Secret; \"varve clustermesh describe\" prints the file in that cluster")
	l.value("clustermesh.secretName", `""`,
		"a Secret with a key NAME.json for each other cluster; its value is the output of `varve clustermesh describe` there")
	add(l, &cfg.ClusterMeshStaleness, "clustermesh-staleness", mesh.DefaultStaleness,
		"how long another cluster may be silent; after that its backends get connections only if there are no others").
		helm("clustermesh.staleness").example("30s")
	add(l, &cfg.ClustersetDNS, "clusterset-dns", "",
		"HOST:PORT of a DNS server for services that clusters export, SERVICE.NAMESPACE.svc.clusterset.local (default off)").
		helm("clustermesh.dns").comment(`HOST:PORT of a DNS server on each node for exported services, such as ":5300"`).example(":5300").
		schema(`pattern: "^([^ ]*:[0-9]+)?$"`)
	l.value("clustermesh.mcsapi.enabled", "false",
		"lets varve write Services and EndpointSlices for services of other clusters; secretName does so too")
}
