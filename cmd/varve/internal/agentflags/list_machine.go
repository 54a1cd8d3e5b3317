package agentflags

import (
	"github.com/varve-net/varve/internal/agent"
	"github.com/varve-net/varve/internal/cni"
	"github.com/varve-net/varve/internal/kit/orchestrator"
)

// addMachine adds the settings for the container runtimes, Kubernetes and the kernel.
func (f *Agent) addMachine(l *list, cfg *agent.Config) {
	l.heading("CNI and container runtimes", "")
	l.group("cni", "")
	add(l, &f.cniInstall.ConfDir, "cni-conf-dir", cni.DefaultConfDir, "directory where runtimes look for CNI configurations").
		noValue(fixedByMounts)
	l.value("cni.confPath", "/etc/cni/net.d", "").schema(isPath)
	add(l, &f.cniInstall.BinDir, "cni-bin-dir", cni.DefaultBinDir, "directory where runtimes look for CNI plugins").noValue(fixedByMounts)
	l.value("cni.binPath", "/opt/cni/bin", "").schema(isPath)
	add(l, &f.cniInstall.Exclusive, "cni-exclusive", true,
		"with --cni: rename the configurations of other CNIs to *.varve_bak").
		helm("cni.exclusive").example(false).always()
	l.choice((*string)(&f.cniInstall.Chaining), "cni-chaining-mode", string(cni.ChainNone), "CNI chaining: another "+
		"plugin connects containers, and varve applies policy: none, flannel, or generic-veth for any plugin that makes veth pairs",
		string(cni.ChainNone), string(cni.ChainVeth), string(cni.ChainFlannel)).
		helm("cni.chainingMode").comment("generic-veth or flannel: another plugin connects pods; see docs/networking/cni-chaining.md").
		example("generic-veth").
		needs("encryption.enabled=false").needs("ipam.mode=cluster-pool") // another network carries the packets
	add(l, &f.cniInstall.Version, "cni-version", cni.DefaultVersion,
		"version of CNI in the configuration; 1.1.0 lets runtimes ask for the plugin's status, and containerd 1.6 refuses it").
		helm("cni.version").example("1.1.0").always()
	add(l, &cfg.AdoptBehind, "flannel-master-device", "",
		"apply policy only to containers on this bridge of flannel, such as cni0 (default: all)").
		helm("flannel.masterDevice").
		comment("of the pods of another CNI, apply policy only to those on this bridge, such as cni0").example("cni0").
		needs("encryption.enabled=false")
	add(l, &cfg.ManageExisting, "flannel-manage-existing-containers", false, "the same as --manage-existing-containers, by Cilium's name").
		noValue("another flag does the same").hidden()
	add(l, &cfg.ManageExisting, "manage-existing-containers", false,
		"apply policy to containers that Docker, podman, containerd and CRI-O connect: running ones, and those that start later").
		helm("manageExistingContainers").comment("apply policy to pods that another CNI has connected").
		example(true).needs("encryption.enabled=false")

	l.heading("Kubernetes", "")
	l.value("k8sServiceHost", `""`,
		"an address or a DNS name of the API server that works without Services. It is needed if no kube-proxy runs").
		schema("not: {const: auto}") // that word asks Cilium's chart to look the address up
	l.value("k8sServicePort", "443", "").schema(isPort).wants("k8sServiceHost=...")
	add(l, &f.recordUsers, "k8s-record-users", false, "with --kubernetes: record the users who change policies, Services and namespaces; "+
		"needs the admission policy of the Helm value history.recordUsers").
		helm("history.recordUsers").
		comment("name the user, not the field manager, who changes a policy, Service or namespace; see docs/log/authors.md").
		example(true)
	add(l, &cfg.LoginAddress, "login-address", "", "unix socket, or 127.0.0.1:PORT, "+
		"at which users of Kubernetes log in with kubectl varve; the Helm value access.enabled sets it (empty: nowhere)")
	l.value("access.enabled", "false", "RBAC decides who sees a namespace with `kubectl varve`; see docs/operations/kubectl.md")
	l.value("access.groups", "[]", "the groups that may log in, such as system:authenticated").
		schema("items: {type: string, minLength: 1}").needs("access.enabled=true")
	l.value("access.aggregateToView", "true", "who has the role view, edit or admin in a namespace sees its connections").
		needs("access.enabled=true")
	add(l, &f.edge.apiURLs, "k8s-api-server-urls", nil,
		"with --kubernetes: URLs of the API server, separated by commas or spaces; they are tried before the pod's own address for it").
		noValue("a variable has it, for all pods")
	l.value("k8s.apiServerURLs", `""`, `several addresses, tried before k8sServiceHost: "https://192.0.2.1:6443 https://192.0.2.2:6443"`).
		schema(`pattern: '^\s*((https://)?([-\w.$()]+|\[[\w:.$()]+\])(:[0-9]+)?/?([\s,]+|$))*$'`)
	l.group("k8sClientRateLimit", "for each API group. Announcements make no requests, so there is no need to raise it")
	add(l, &f.edge.qps, "k8s-client-qps", 0,
		"with --kubernetes: most requests a second to each API group (0: 50, and no limit for writing the addresses of Services)").
		helm("k8sClientRateLimit.qps").example(32)
	add(l, &f.edge.burst, "k8s-client-burst", 0,
		"with --kubernetes: requests that may come at once, before --k8s-client-qps applies (0: 100)").
		helm("k8sClientRateLimit.burst").example(64)
	add(l, &f.voters.label, "k8s-voter-label", "", "with --kubernetes: label of the Nodes that may vote besides the control plane, "+
		"KEY or KEY=VALUE (default all Nodes, if none has the control-plane label)").
		helm("cluster.voterLabel").
		comment("KEY or KEY=VALUE of the Nodes that may vote besides the control plane. " +
			"Set it if no Node has the control-plane label, or all nodes get a voter's rights").
		example("pool=system").schema("pattern: '^(" + labelSyntax + ")?$'")
	add(l, &f.taintKey, "agent-not-ready-taint-key", orchestrator.NotReadyTaint,
		"with --kubernetes: key of the taint that the agent removes from its Node when the network works").
		helm("agentNotReadyTaintKey").example("ignore-taint.cluster-autoscaler.kubernetes.io/varve-not-ready").schema(isTaintKey)
	add(l, &f.voters.awsSecret, "k8s-aws-secret", "",
		"with --kubernetes: Secret with the AWS_* variables for the archive and for groups; only voters read it").
		helm("archive.secretName").comment("a Secret with the voters' variables for AWS: AWS_REGION, AWS_ACCESS_KEY_ID, AWS_ENDPOINT_URL, ...").
		example("bucket")
	add(l, &f.voters.jetStreamSecret, "k8s-jetstream-secret", "",
		"with --kubernetes: Secret with the files of --jetstream-credentials; only voters read it").
		helm("jetstream.secretName").
		comment("a Secret with some of the keys user, password, token, nats.creds, nkey, ca.crt, tls.crt and tls.key").
		example("nats-user").needs("jetstream.url=...")
	add(l, &f.noEndpointCRD, "disable-endpoint-crd", true,
		"with --kubernetes: false keeps a CiliumEndpoint for each pod; needs the RBAC rules of the Helm value disableEndpointCRD=false").
		helm("disableEndpointCRD").
		comment("false: keep a CiliumEndpoint for each pod, for `kubectl get cep`; see docs/operations/kubernetes-status.md").
		example(false)
	l.value("rbac.aggregateToUserRoles", "false",
		"let Kubernetes' role view read CiliumNetworkPolicies, and its role admin write them; see docs/operations/kubernetes-rbac.md")
	l.value("operator.unmanagedPodWatcher.restart", "true", "lets varve restart pods of the cluster's DNS that another CNI has connected")

	l.heading("Datapath tuning", "")
	l.choice(&f.mode, "datapath-mode", modeVeth, "how containers are connected: veth (pairs), "+
		"or ipvlan (on the node's NIC: faster to the outside, but without DNS and HTTP rules)", modeVeth, modeIPVLAN).
		helm("bpf.datapathMode").needs("ipvlan.masterDevice=...", "routingMode=native",
		"bpf.masquerade=true", "l7Proxy=false", "enableIPv4BIGTCP=false",
		"enableIPv6BIGTCP=false", "sockops.enabled=false", "manageExistingContainers=false", "cni.chainingMode=none", "flannel.masterDevice=")
	add(l, &cfg.IPVLANMaster, "ipvlan-master-device", "", "with --datapath-mode ipvlan: the node's NIC, such as eth0").
		helm("ipvlan.masterDevice").needs("bpf.datapathMode=ipvlan")
	add(l, &cfg.IPv4BigTCP, "enable-ipv4-big-tcp", false, "BIG TCP: let IPv4 TCP packets between endpoints grow to 192 KiB (Linux 6.3)").
		helm("enableIPv4BIGTCP").example(true)
	add(l, &cfg.IPv6BigTCP, "enable-ipv6-big-tcp", false, "BIG TCP: let IPv6 TCP packets between endpoints grow to 192 KiB").
		helm("enableIPv6BIGTCP").example(true)
	l.value("bandwidthManager.enabled", "true", "the pods' annotations for bandwidth always apply").schema(isTrue)
	add(l, &cfg.BBR, "enable-bbr", false,
		"make BBR the congestion control of TCP on the host and in new containers; needs the module tcp_bbr").
		helm("bandwidthManager.bbr").example(true)
	add(l, &cfg.BBRHostOnly, "enable-bbr-hostns-only", false, "with --enable-bbr: use BBR only on the host, and CUBIC in new containers").
		helm("bandwidthManager.bbrHostNamespaceOnly").example(true).needs("bandwidthManager.bbr=true")
	add(l, &cfg.SockOps, "sockops-enable", false,
		"sockmap: send TCP data between endpoints of this node from socket to socket, bypassing the network stack").
		helm("sockops.enabled").
		comment("sockmap: TCP between pods of one node goes from socket to socket; see docs/networking/sockmap.md").example(true)
	l.value("sctp.enabled", "true", "always").schema(isTrue)
	add(l, &cfg.DriftInterval, "drift-interval", agent.DefaultDriftInterval,
		"how often to check the kernel for changes by other programs, and repair them").
		extraConfig(isTimer)

	l.heading("BPF maps and conntrack", "")
	l.group("bpf", "")
	add(l, &cfg.BPFRoot, "bpf-root", agent.DefaultBPFRoot, "directory of the BPF pins, on a bpffs or where one may be mounted").
		noValue(fixedByMounts).
		folder()
	l.value("bpf.root", "/sys/fs/bpf", "where the nodes have the BPF file system").schema(isPath)
	l.value("bpf.autoMount.enabled", "true", "false: it is mounted already, so no container is privileged")
	add(l, &cfg.ConntrackMax, "bpf-ct-max", 0,
		"entries of each of the conntrack maps, one for IPv4 and one for IPv6 (0: by the machine's memory)").
		noValue("another flag does the same")
	add(l, &f.ctTCP, "bpf-ct-global-tcp-max", 0,
		"for compatibility with Cilium: conntrack entries for TCP; all protocols share the maps, so it is added to --bpf-ct-global-any-max").
		helm("bpf.ctTcpMax").
		comment("conntrack entries; all protocols share the sum of ctTcpMax and ctAnyMax. 0: the built-in size").example(2097152)
	add(l, &f.ctAny, "bpf-ct-global-any-max", 0,
		"for compatibility with Cilium: conntrack entries for protocols other than TCP; added to --bpf-ct-global-tcp-max").
		helm("bpf.ctAnyMax").comment("added to ctTcpMax").example(1048576)
	add(l, &cfg.PolicyMax, "bpf-policy-map-max", 0, "entries of the policy map (0: it grows by itself)").
		helm("bpf.policyMapMax").
		comment("entries of the policy map, for all pods of a node together; 0: the map grows by itself").example(4194304)
	add(l, &cfg.FragmentsMax, "bpf-fragments-map-max", 0, "entries of the map of fragmented datagrams (0: the built-in size)").
		helm("bpf.fragmentsMapMax").example(16384)
	add(l, &f.mapMax, "bpf-map-max", nil,
		"entries of any BPF map, as MAP=ENTRIES, repeatable: classes=1048576; the error for an unknown name lists all")
	l.value("bpf.mapMax", "{}", "sizes of BPF maps by name, such as classes: 1048576").schema("additionalProperties: {" + isCount + "}")
	l.value("bpf.memoryRequestMiB", "192", "for the maps; part of the default request for memory, unless there is a limit")
	f.addLifetimes(l)
}
