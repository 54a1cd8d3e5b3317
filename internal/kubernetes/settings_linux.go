package kubernetes

import (
	"github.com/varve-net/varve/internal/kit/node"
	"github.com/varve-net/varve/internal/kit/orchestrator"
	"github.com/varve-net/varve/internal/kit/setting"
)

func (a *agent) addSettings(l *setting.List, c *node.Config) {
	l.Under(setting.Common)
	l.Add(&c.Kubernetes, "kubernetes", false,
		"the agent runs as a pod on this node of Kubernetes: watch its pods, namespaces and policies, and join the other nodes' cluster")

	l.Under(setting.LoadBalancers)
	l.Add(&a.vips.Pools, "enable-lb-ipam", true,
		"with --kubernetes: LB-IPAM gives Services of type LoadBalancer their VIPs from CiliumLoadBalancerIPPools, if there are any").
		Helm("enableLBIPAM").Example(false)
	l.Choice(&a.vips.defaultIPAM, "default-lb-service-ipam", lbIPAMPools, "with --kubernetes: "+
		"who serves load balancers without a loadBalancerClass: lbipam (the pools), or none (another controller)", lbIPAMPools, lbIPAMNone).
		Helm("defaultLBServiceIPAM").Example("none")
	l.Add(&a.vips.L2, "enable-l2-announcements", false,
		"with --kubernetes: announce VIPs by ARP and NDP, as CiliumL2AnnouncementPolicies say").
		Helm("l2announcements.enabled").
		Comment(
			"announce VIPs by ARP and NDP, as CiliumL2AnnouncementPolicies say. varve uses no Leases for them, so there are no timers to set",
		).
		Example(true).Needs("kubeProxyReplacement=true")
	l.Add(&a.vips.BGP, "enable-bgp-control-plane", false, "with --kubernetes: watch CiliumBGPClusterConfigs and the other BGP CRDs").
		Helm("bgpControlPlane.enabled")
	l.Group("bgpControlPlane.secretsNamespace", "for the BGP passwords only. Every node may read the Secrets there").
		Needs("bgpControlPlane.enabled=true")
	l.Add(&a.vips.SecretsNamespace, "bgp-secrets-namespace", "varve-bgp",
		"with --kubernetes: namespace of the Secrets with the BGP passwords").
		Helm("bgpControlPlane.secretsNamespace.name").Example("bgp").Schema(`pattern: "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"`)
	l.Value("bgpControlPlane.secretsNamespace.create", "false", "the chart always creates the default one, and never deletes any")
	l.Value("bgpControlPlane.secretsNamespace.secrets", "[]", "the only Secrets there that nodes may read. Empty: all").
		Schema(`items: {type: string, minLength: 1}`)

	l.AtEndOf(setting.Flows)
	l.Add(&a.dropEvents, "hubble-drop-events", false, "with --kubernetes: give pods whose connections are "+
		"dropped a Warning event with the cause; needs the RBAC rules of the Helm value hubble.dropEvents.enabled").
		Helm("hubble.dropEvents.enabled").
		Comment("give pods whose connections are dropped a Warning event with the cause; see docs/operations/kubernetes-status.md").
		Example(true).Needs("hubble.enabled=true")

	l.Under(setting.Kubernetes)
	l.Value("k8sServiceHost", `""`,
		"an address or a DNS name of the API server that works without Services. It is needed if no kube-proxy runs").
		Schema("not: {const: auto}") // that word asks Cilium's chart to look the address up
	l.Value("k8sServicePort", "443", "").Schema(setting.IsPort).Wants("k8sServiceHost=...")
	l.Add(&a.recordUsers, "k8s-record-users", false, "with --kubernetes: record the users who change policies, Services and namespaces; "+
		"needs the admission policy of the Helm value history.recordUsers").
		Helm("history.recordUsers").
		Comment("name the user, not the field manager, who changes a policy, Service or namespace; see docs/log/authors.md").
		Example(true)
	l.Add(&a.vips.apiURLs, "k8s-api-server-urls", nil,
		"with --kubernetes: URLs of the API server, separated by commas or spaces; they are tried before the pod's own address for it").
		NoValue("a variable has it, for all pods")
	l.Value("k8s.apiServerURLs", `""`, `several addresses, tried before k8sServiceHost: "https://192.0.2.1:6443 https://192.0.2.2:6443"`).
		Schema(`pattern: '^\s*((https://)?([-\w.$()]+|\[[\w:.$()]+\])(:[0-9]+)?/?([\s,]+|$))*$'`)
	l.Group("k8sClientRateLimit", "for each API group. Announcements make no requests, so there is no need to raise it")
	l.Add(&a.vips.qps, "k8s-client-qps", 0,
		"with --kubernetes: most requests a second to each API group (0: 50, and no limit for writing the addresses of Services)").
		Helm("k8sClientRateLimit.qps").Example(32)
	l.Add(&a.vips.burst, "k8s-client-burst", 0,
		"with --kubernetes: requests that may come at once, before --k8s-client-qps applies (0: 100)").
		Helm("k8sClientRateLimit.burst").Example(64)
	l.Add(&a.voters.label, "k8s-voter-label", "", "with --kubernetes: label of the Nodes that may vote besides the control plane, "+
		"KEY or KEY=VALUE (default all Nodes, if none has the control-plane label)").
		Helm("cluster.voterLabel").
		Comment("KEY or KEY=VALUE of the Nodes that may vote besides the control plane. " +
			"Set it if no Node has the control-plane label, or all nodes get a voter's rights").
		Example("pool=system").Schema("pattern: '^(" + labelSyntax + ")?$'")
	l.Add(&a.taintKey, "agent-not-ready-taint-key", orchestrator.NotReadyTaint,
		"with --kubernetes: key of the taint that the agent removes from its Node when the network works").
		Helm("agentNotReadyTaintKey").Example("ignore-taint.cluster-autoscaler.kubernetes.io/varve-not-ready").Schema(isTaintKey)
	l.Add(&a.voters.awsSecret, "k8s-aws-secret", "",
		"with --kubernetes: Secret with the AWS_* variables for the archive and for groups; only voters read it").
		Helm("archive.secretName").Comment("a Secret with the voters' variables for AWS: AWS_REGION, AWS_ACCESS_KEY_ID, AWS_ENDPOINT_URL, ...").
		Example("bucket")
	l.Add(&a.voters.jetStreamSecret, "k8s-jetstream-secret", "",
		"with --kubernetes: Secret with the files of --jetstream-credentials; only voters read it").
		Helm("jetstream.secretName").
		Comment("a Secret with some of the keys user, password, token, nats.creds, nkey, ca.crt, tls.crt and tls.key").
		Example("nats-user").Needs("jetstream.url=...")
	l.Add(&a.noEndpointCRD, "disable-endpoint-crd", true,
		"with --kubernetes: false keeps a CiliumEndpoint for each pod; needs the RBAC rules of the Helm value disableEndpointCRD=false").
		Helm("disableEndpointCRD").
		Comment("false: keep a CiliumEndpoint for each pod, for `kubectl get cep`; see docs/operations/kubernetes-status.md").
		Example(false)
	l.Value("rbac.aggregateToUserRoles", "false",
		"let Kubernetes' role view read CiliumNetworkPolicies, and its role admin write them; see docs/operations/kubernetes-rbac.md")
	l.Value("operator.unmanagedPodWatcher.restart", "true", "lets varve restart pods of the cluster's DNS that another CNI has connected")
}
