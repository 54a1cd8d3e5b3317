# What becomes of the settings of Cilium, up to its version 1.20. A value that varve's chart has under the same name
# carries over, unless a rule says otherwise.

# The defaults of Cilium's chart that are not varve's. A condition may name an earlier one.
defaults:
  kubeProxyReplacement: false
  ipv6.enabled: false
  ipam.mode: cluster-pool
  ipam.operator.clusterPoolIPv4PodCIDRList if ipam.mode=cluster-pool: [10.0.0.0/8]
  ipam.operator.clusterPoolIPv6PodCIDRList if ipam.mode=cluster-pool ipv6.enabled=true: ["fd00::/104"]
  ipam.operator.clusterPoolIPv6MaskSize if ipam.mode=cluster-pool ipv6.enabled=true: 120
  encryption.ipsec.secretName if encryption.enabled=true encryption.type=ipsec: cilium-ipsec-keys

# Values, with all below them, that have an effect in Cilium only if others are on, have a value (=), or do not have it (!=).
conditions:
  bandwidthManager.bbr: bandwidthManager.enabled
  bandwidthManager.bbrHostNamespaceOnly: bandwidthManager.enabled
  encryption.type: encryption.enabled
  forceDeviceDetection: devices
  hubble.dropEventEmitter: hubble.enabled!=false
  hubble.export: hubble.enabled!=false
  hubble.metrics: hubble.enabled!=false
  hubble.metrics.serviceMonitor: hubble.metrics.enabled hubble.metrics.serviceMonitor.enabled
  hubble.metrics.tls: hubble.metrics.enabled
  hubble.redact: hubble.enabled!=false
  hubble.ui.enabled: hubble.enabled!=false
  ipam.operator.autoCreateCiliumPodIPPools: ipam.mode=multi-pool
  ipam.operator.clusterPoolIPv6MaskSize: ipv6.enabled
  ipam.operator.clusterPoolIPv6PodCIDR: ipv6.enabled
  ipam.operator.clusterPoolIPv6PodCIDRList: ipv6.enabled
  nativeRoutingCIDRFromClusterPool: ipam.mode=cluster-pool
  tunnelProtocol: routingMode!=native

# Keys of the ConfigMap, which are also flags, and the values that they stand for. Several values are set only
# if the key is switched on. configmap.go has the keys whose text differs from their values.
settings:
  agent-not-ready-taint-key: agentNotReadyTaintKey
  auto-direct-node-routes: autoDirectNodeRoutes
  bgp-secrets-namespace: bgpControlPlane.secretsNamespace.name
  bpf-ct-global-any-max: bpf.ctAnyMax
  bpf-ct-global-tcp-max: bpf.ctTcpMax
  bpf-ct-timeout-regular-any: extraConfig.bpf-ct-timeout-regular-any
  bpf-ct-timeout-regular-tcp: extraConfig.bpf-ct-timeout-regular-tcp
  bpf-ct-timeout-regular-tcp-fin: extraConfig.bpf-ct-timeout-regular-tcp-fin
  bpf-ct-timeout-regular-tcp-syn: extraConfig.bpf-ct-timeout-regular-tcp-syn
  bpf-ct-timeout-service-any: extraConfig.bpf-ct-timeout-service-any
  bpf-ct-timeout-service-tcp: extraConfig.bpf-ct-timeout-service-tcp
  bpf-fragments-map-max: bpf.fragmentsMapMax
  bpf-lb-algorithm: loadBalancer.algorithm
  bpf-lb-maglev-table-size: maglev.tableSize
  bpf-lb-mode: loadBalancer.mode
  bpf-lb-sock-hostns-only: socketLB.hostNamespaceOnly
  bpf-root: bpf.root
  cgroup-root: cgroup.hostRoot
  cluster-name: cluster.name
  cluster-pool-ipv4-cidr: ipam.operator.clusterPoolIPv4PodCIDRList
  cluster-pool-ipv4-mask-size: ipam.operator.clusterPoolIPv4MaskSize
  cluster-pool-ipv6-cidr: ipam.operator.clusterPoolIPv6PodCIDRList
  cluster-pool-ipv6-mask-size: ipam.operator.clusterPoolIPv6MaskSize
  clustermesh-enable-mcs-api: clustermesh.mcsapi.enabled
  cni-chaining-mode: cni.chainingMode
  cni-exclusive: cni.exclusive
  datapath-mode: bpf.datapathMode
  debug: debug.enabled
  default-lb-service-ipam: defaultLBServiceIPAM
  devices: devices
  disable-endpoint-crd: disableEndpointCRD
  enable-bandwidth-manager: bandwidthManager.enabled
  enable-bbr: bandwidthManager.bbr
  enable-bbr-hostns-only: bandwidthManager.bbrHostNamespaceOnly
  enable-bgp-control-plane: bgpControlPlane.enabled
  enable-bpf-masquerade: bpf.masquerade
  enable-encryption-strict-mode: encryption.strictMode.enabled
  enable-encryption-strict-mode-egress: encryption.strictMode.egress.enabled
  enable-encryption-strict-mode-ingress: encryption.strictMode.ingress.enabled
  enable-gateway-api: gatewayAPI.enabled
  enable-host-firewall: hostFirewall.enabled
  enable-hubble: hubble.enabled
  enable-icmp-rules: icmpRules
  enable-ingress-controller: ingressController.enabled
  enable-ip-masq-agent: ipMasqAgent.enabled
  enable-ipsec: encryption.enabled encryption.type=ipsec
  enable-ipv4: ipv4.enabled
  enable-ipv4-big-tcp: enableIPv4BIGTCP
  enable-ipv4-masquerade: enableIPv4Masquerade
  enable-ipv6: ipv6.enabled
  enable-ipv6-big-tcp: enableIPv6BIGTCP
  enable-ipv6-masquerade: enableIPv6Masquerade
  enable-k8s-cluster-network-policy: k8sClusterNetworkPolicy.enabled
  enable-l2-announcements: l2announcements.enabled
  enable-l7-proxy: l7Proxy
  enable-lb-ipam: enableLBIPAM
  enable-node-selector-labels: nodeSelectorLabels
  enable-policy: policyEnforcementMode
  labels: labels
  node-labels: nodeLabels
  policy-default-local-cluster: clustermesh.policyDefaultLocalCluster
  enable-wireguard: encryption.enabled encryption.type=wireguard
  enable-ztunnel: encryption.enabled encryption.type=ztunnel
  encrypt-node: encryption.nodeEncryption
  force-device-detection: forceDeviceDetection
  hubble-drop-events: hubble.dropEventEmitter.enabled
  hubble-metrics: hubble.metrics.enabled
  hubble-metrics-server-enable-tls: hubble.metrics.tls.enabled
  ipam: ipam.mode
  ipv4-native-routing-cidr: ipv4NativeRoutingCIDR
  ipv6-native-routing-cidr: ipv6NativeRoutingCIDR
  k8s-api-server-urls: k8s.apiServerURLs
  k8s-client-burst: k8sClientRateLimit.burst
  k8s-client-qps: k8sClientRateLimit.qps
  kube-proxy-replacement: kubeProxyReplacement
  kube-proxy-replacement-healthz-bind-address: kubeProxyReplacementHealthzBindAddr
  masquerade: enableIPv4Masquerade
  mtu: MTU
  native-routing-cidr: ipv4NativeRoutingCIDR
  policy-audit-mode: policyAuditMode
  policy-cidr-match-mode: policyCIDRMatchMode
  policy-deny-response: policyDenyResponse
  prometheus-serve-addr: prometheus.enabled=true prometheus.port
  routing-mode: routingMode
  sockops-enable: sockops.enabled
  tofqdns-dns-reject-response-code: dnsProxy.dnsRejectResponseCode
  tofqdns-enable-dns-compression: dnsProxy.enableDnsCompression
  tofqdns-endpoint-max-ip-per-hostname: dnsProxy.endpointMaxIpPerHostname
  tofqdns-idle-connection-grace-period: dnsProxy.idleConnectionGracePeriod
  tofqdns-min-ttl: dnsProxy.minTtl
  tofqdns-proxy-port: dnsProxy.proxyPort
  tofqdns-proxy-response-max-delay: dnsProxy.proxyResponseMaxDelay
  tunnel: tunnel
  tunnel-port: tunnelPort
  tunnel-protocol: tunnelProtocol

# A rule is for `values`, with all that is below them; the longest path wins. It is also for the keys of the ConfigMap
# that match `settings`; there the first rule wins. It has one of these texts:
#
#   tuning   why it can go
#   always   why it needs no value
#   lacks    what to do, unless it is switched off, or has one of the values `fine`
#   feature  the same for a mapping with the switch `enabled`
#
# With `usedBy`, it lacks only if an object has one of these kinds, fields, annotations or classes of load balancer.
#
# Without any, the value carries over: `to` another path, changed by `map`, with a `note`. `else` says what to do
# if the chart refuses it.
rules:
- {values: [kubeProxyReplacement], map: {strict: true, disabled: false, partial: false, probe: false}}
- {values: [tunnel], to: routingMode, map: {disabled: native, vxlan: tunnel}, else: &vxlan "the tunnel is VXLAN; let UDP port 8472 pass between the nodes"}
- {values: [tunnelProtocol], else: *vxlan}
- {values: [tunnelPort], map: {"0": 8472}}
- {values: [nativeRoutingCIDR], to: ipv4NativeRoutingCIDR}
- {values: [masquerade], to: enableIPv4Masquerade}
- {values: [ipam.operator.clusterPoolIPv4PodCIDR], to: ipam.operator.clusterPoolIPv4PodCIDRList}
- {values: [ipam.operator.clusterPoolIPv6PodCIDR], to: ipam.operator.clusterPoolIPv6PodCIDRList}
- values: [ipam.operator.clusterPoolIPv4PodCIDRList, ipam.operator.clusterPoolIPv6PodCIDRList]
  else: varve has one pool of each family; set one range that is large enough
- {values: [ipam.mode], else: &pools "pods get addresses from the ranges of their Nodes, or with ipam.mode=cluster-pool from one pool outside of the nodes' network"}
- {values: [k8sServiceHost], else: "set the API server's address, and k8sServicePort"}
- {values: [devices], else: "write names such as eth0, eth+ or !eth1"}
- {values: [forceDeviceDetection], lacks: "varve takes either the interfaces in devices or those that it finds; name all, or only exclusions"}
- {values: [bandwidthManager.bbr], note: "the nodes need the module tcp_bbr; varve changes no qdisc, see docs/networking/cni.md"}
- {values: [encryption.type], else: "the values ask for IPsec instead; make its Secret as docs/networking/ipsec.md says"}
- {values: [encryption.secretName], to: encryption.ipsec.secretName}
- {values: [encryption.keyFile], to: encryption.ipsec.keyFile}
- {values: [encryption.strictMode.egress.enabled, encryption.strictMode.ingress.enabled], to: encryption.strictMode.enabled, note: it holds in both directions}
- {values: [policyCIDRMatchMode], else: "give nodes, pods or both"}
- {values: [policyDenyResponse], note: "with icmp, varve also answers if an ingress policy denies the packet", else: give none or icmp}
- values: [ipMasqAgent.enabled]
  note: without ipMasqAgent.config, varve reads the ConfigMap ip-masq-agent; if Cilium's chart has made that, it goes with Cilium
- {values: [policyEnforcementMode], map: {Default: default, Always: always, Never: never}}
- {values: [cni.chainingMode], map: {portmap: none}, else: "varve follows other plugins as generic-veth or flannel; see docs/networking/cni-chaining.md"}
- {values: [bpf.datapathMode], map: {netkit: veth, netkit-l2: veth, auto: veth}, note: "netkit becomes veth, since varve has no netkit"}
- {values: [cgroup.hostRoot], map: {/run/cilium/cgroupv2: /sys/fs/cgroup}}
- {values: [logOptions.format], map: {json-ts: json, text-ts: text}}
- {values: [logOptions.level], map: {warning: warn}}
- {values: [clustermesh.enableMCSAPISupport], to: clustermesh.mcsapi.enabled}
- {values: [hubble.ui.enabled], note: "each node serves varve's own page on port 12000; `varve ui link` opens it"}
- {values: [prometheus.enabled], note: "the metrics have other names: docs/reference/metrics.md"}
- values: [extraConfig.bpf-ct-timeout-regular-any, extraConfig.bpf-ct-timeout-regular-tcp, extraConfig.bpf-ct-timeout-regular-tcp-fin, extraConfig.bpf-ct-timeout-regular-tcp-syn]
  note: it also applies to Services
  else: &lifetime give whole hours, minutes and seconds, such as 1h30m or 90s
- values: [extraConfig.bpf-ct-timeout-service-any, extraConfig.bpf-ct-timeout-service-tcp]
  note: the longer of this and the regular lifetime applies to all flows
  else: *lifetime
- {values: [resources], note: check that the limits suit varve}
- values: [extraVolumes, extraVolumeMounts, extraHostPathMounts, extraContainers, extraInitContainers, extraEnv]
  note: check that it does not rely on Cilium
- {values: [k8sClientRateLimit.qps, k8sClientRateLimit.burst], note: "varve's announcements make no requests, so it can go if it was raised for them"}
- {values: [bgpControlPlane.secretsNamespace.name], note: "every node may read all Secrets there, unless bgpControlPlane.secretsNamespace.secrets lists some; if Cilium's chart has made the namespace, it goes with Cilium"}
- {values: [defaultLBServiceIPAM], else: &nodeipam "Services do not get the nodes' addresses; use a CiliumLoadBalancerIPPool, or externalIPs"}
# These lie below a value that can go.
- values: [image.pullPolicy, operator.unmanagedPodWatcher.restart, serviceAccounts.cilium.annotations, clustermesh.mcsapi.enabled, l2announcements.enabled]

- {values: [l2podAnnouncements], settings: [enable-l2-pod-announcements], feature: "nodes do not answer ARP for pods; give the router routes to them, by hand or with BGP"}
- {values: [bgp], settings: [bgp-announce-*], feature: "varve does not read the ConfigMap bgp-config; set bgpControlPlane.enabled, and write a CiliumBGPClusterConfig"}
- {values: [nodeIPAM], settings: [enable-node-ipam], feature: *nodeipam, usedBy: [io.cilium/node]}
- values: [bgpControlPlane.routerIDAllocation.mode]
  settings: [bgp-router-id-allocation-mode]
  fine: [default]
  lacks: router IDs come from no pool; set routerID in a CiliumBGPNodeConfigOverride
- {values: [bgpControlPlane.legacyOriginAttribute], settings: [enable-bgp-legacy-origin-attribute], feature: "the origin of routes cannot be set; change it at the router"}
- {values: [ingressController], usedBy: [Ingress], feature: &controller "varve has no controller for Ingress or Gateway; install one as a workload, see docs/load-balancing/ingress.md"}
- {values: [gatewayAPI], usedBy: [Gateway, HTTPRoute, GRPCRoute], feature: *controller}
- values: [envoyConfig]
  settings: [enable-envoy-config]
  usedBy: [CiliumEnvoyConfig, CiliumClusterwideEnvoyConfig]
  feature: no traffic passes Envoy; run a proxy or a gateway as a workload
- values: [egressGateway]
  settings: [enable-egress-gateway, enable-ipv4-egress-gateway]
  usedBy: [CiliumEgressGatewayPolicy]
  feature: packets leave from the pod's own node; allow all nodes at the destination, or use a NAT gateway
- {values: [localRedirectPolicies], usedBy: [CiliumLocalRedirectPolicy], feature: &redirect "nothing is redirected; use a Service with internalTrafficPolicy: Local"}
- {values: [localRedirectPolicy], settings: [enable-local-redirect-policy], usedBy: [CiliumLocalRedirectPolicy], lacks: *redirect}
- {values: [eni, azure, alibabacloud], feature: *pools}
- {values: [ipam.operator.autoCreateCiliumPodIPPools], settings: [auto-create-cilium-pod-ip-pools], lacks: *pools}
- {values: [gke, aksbyocni], feature: "varve has no presets for clouds; see the distributions in docs/start/kubernetes.md"}
- {values: [vtep, externalWorkloads, highScaleIPcache], settings: [enable-vtep, enable-high-scale-ipcache], feature: only machines that run varve take part in the tunnel}
- {values: [nat46x64Gateway], settings: [enable-nat46x64-gateway], feature: varve does not translate between IPv4 and IPv6}
- {values: [authentication.mutual.spire], settings: [mesh-auth-mutual-enabled], usedBy: [authentication], feature: "workloads do not authenticate each other; use a service mesh"}
- {values: [hubble.export.static, hubble.export.dynamic], settings: [hubble-export-file-path, hubble-flowlogs-config-path], feature: "flows are written to no file for other programs; use `varve observe --follow -o jsonpb`"}
- {values: [hubble.redact], settings: [hubble-redact-enabled], feature: "varve does not redact recorded requests; hubble.enabled=false records no flows"}
- {values: [hubble.dropEventEmitter.enabled], to: hubble.dropEvents.enabled, note: "the events have the reason PacketDrop, but other messages"}
- {values: [hubble.dropEventEmitter], settings: [hubble-drop-events-*], tuning: "varve reports drops of all reasons with their policies, and repeats an event at most every two minutes"}
- values: [hubble.metrics.enabled]
  note: they are served with varve's own metrics, at prometheus.port
  else: the values leave it out; varve serves drop, flow, dns, http, httpV2, tcp, icmp, port-distribution, policy and flows-to-world, without exemplars and the kinds of workloads, see docs/reference/metrics.md
- {values: [hubble.metrics.serviceMonitor.enabled], to: prometheus.serviceMonitor.enabled}
- {values: [hubble.metrics.serviceMonitor.labels], to: prometheus.serviceMonitor.labels}
- {values: [hubble.metrics.tls.enabled], lacks: "varve serves metrics without TLS; limit who reaches prometheus.port with a policy for nodes"}
- values: [hubble.metrics.dynamic.enabled]
  settings: [hubble-dynamic-metrics-config-path]
  lacks: the metrics of flows cannot change while the agent runs; use hubble.metrics.enabled
- values: [clustermesh.useAPIServer, clustermesh.config.enabled]
  lacks: varve connects only to clusters that run varve, with clustermesh.secretName; see docs/networking/clustermesh.md
- {values: [loadBalancer.l7.backend], settings: [loadbalancer-l7], fine: [disabled], usedBy: [service.cilium.io/lb-l7, io.cilium.service/lb-l7], lacks: "varve balances connections, not requests"}
- values: [bpf.lbExternalClusterIP]
  settings: [bpf-lb-external-clusterip]
  lacks: varve has no switch for clients outside that use cluster IPs; give them node ports or load balancers, or advertise ClusterIP by BGP
- {values: [bpf.lbAlgorithmAnnotation], settings: [bpf-lb-algorithm-annotation], usedBy: [service.cilium.io/lb-algorithm], lacks: all Services have the same algorithm}
- {values: [bpf.lbModeAnnotation], settings: [bpf-lb-mode-annotation], tuning: varve always reads the annotation service.cilium.io/forwarding-mode}
- {values: [bpf.lbSourceRangeAllTypes], settings: [bpf-lb-source-range-all-types], usedBy: [loadBalancerSourceRanges], lacks: source ranges apply only to external IPs and to the addresses of load balancers}
- {values: [loadBalancer.standalone], settings: [bpf-lb-only], lacks: varve has no mode in which it is only a load balancer}
- {values: [nodePort.addresses], settings: [nodeport-addresses], lacks: "node ports are not limited by address; name their interfaces in devices"}
- {values: [egressMasqueradeInterfaces, enableMasqueradeRouteSource], settings: [egress-masquerade-interfaces, enable-masquerade-to-route-source], lacks: "masquerade is chosen by destination; see ipMasqAgent"}
- {values: [nativeRoutingCIDRFromClusterPool], lacks: set ipv4NativeRoutingCIDR and ipv6NativeRoutingCIDR to the pools}
- {values: [multicast], settings: [multicast-enabled], feature: pods get no multicast}
- {values: [datapathPlugins, customCalls], settings: [enable-datapath-plugins, enable-custom-calls], feature: varve's datapath has no plugins}
- {values: [extraArgs], lacks: "it must be a list of flags"}
- {values: [k8s.serviceProxyName], settings: [k8s-service-proxy-name], lacks: varve has no name as a proxy of Services}
- {values: [k8sServiceHostRef.name, kubeConfigPath], settings: [k8s-kubeconfig-path], lacks: set k8sServiceHost and k8sServicePort}
- {values: [cni.customConf, cni.configMap, cni.readCniConf], settings: [custom-cni-conf, read-cni-conf], lacks: "varve writes its own configuration; see cni.install and cni.chainingMode"}
- {values: [k8sNetworkPolicy.enabled], settings: [enable-k8s-networkpolicy], fine: ["true"], usedBy: [NetworkPolicy], lacks: NetworkPolicies are always enforced}
- {values: [enableNonDefaultDenyPolicies], settings: [enable-non-default-deny-policies], fine: ["true"], usedBy: [enableDefaultDeny], lacks: enableDefaultDeny of a policy always counts}
- {values: [daemon.enableSourceIPVerification], settings: [enable-source-ip-verification], fine: ["true"], lacks: pods may send only from their own addresses}
- {values: [rbac.create, serviceAccounts.cilium.create, agent], fine: ["true"], lacks: "the chart always makes the agent, its account and its roles"}
- {values: [serviceNoBackendResponse], settings: [service-no-backend-response], fine: [reject], lacks: a Service without backends refuses connections}
- {values: [underlayProtocol], settings: [underlay-protocol], fine: [ipv4, auto], lacks: "varve chooses the tunnel's family by the nodes' addresses"}
- {settings: [allow-localhost], fine: [auto, always], lacks: a node always reaches its own pods}

- {values: [hostFirewall.enabled], always: varve always enforces policies for nodes}
- {values: [k8sClusterNetworkPolicy.enabled], always: varve always enforces ClusterNetworkPolicy}
- {values: [icmpRules], always: policies can always have rules for ICMP}
- {values: [nodeSelectorLabels], always: policies can always select nodes by their labels}
- {values: [bandwidthManager.enabled], always: "the pods' annotations for bandwidth always apply"}
- {values: [sctp.enabled], settings: [enable-sctp], always: varve always knows SCTP}
- values: [nodePort.enabled, nodePort.enableHealthCheck, externalIPs.enabled, sessionAffinity, loadBalancer.serviceTopology, enableInternalTrafficPolicy, svcSourceRangeCheck, hostServices, enableK8sTerminatingEndpoint]
  settings: [enable-node-port, enable-health-check-nodeport, enable-external-ips, enable-session-affinity, enable-service-topology, enable-internal-traffic-policy, enable-svc-source-range-check, enable-k8s-terminating-endpoint]
  always: it is a part of kubeProxyReplacement
- {values: [hostPort.enabled], settings: [enable-host-port], always: host ports work with kube-proxy replacement or with the plugin portmap}
- {values: [hubble.relay.enabled], always: "each agent answers Hubble's clients for the whole cluster, on port 4747; see docs/operations/web-ui.md"}
- {values: [fragmentTracking], settings: [enable-ipv4-fragment-tracking], always: varve always follows fragments}

- {values: [image], tuning: "it is Cilium's image; set varve's"}
- values: [operator, rollOutCiliumPods, crdWaitTimeout, synchronizeK8sNodes, identityManagementMode]
  settings: [operator-*, "*-gc-interval", "*-gc-max-interval", remove-cilium-node-taints, set-cilium-*, skip-crd-creation, synchronize-k8s-nodes, pod-restart-selector, crd-wait-timeout, enable-metrics]
  tuning: varve has no operator
- values: [envoy, proxy, standaloneDnsProxy, disableEnvoyVersionCheck, loadBalancer.l7, tls, dnsPolicyUnloadOnShutdown, dnsProxy.socketLingerTimeout, dnsProxy.maxDeferredConnectionDeletes, dnsProxy.preCache, dnsProxy.preAllocateIdentities, dnsProxy.enableTransparentMode]
  settings: [envoy-*, proxy-*, http-*, external-envoy-proxy, disable-envoy-version-check, dnsproxy-*, dns-policy-unload-on-shutdown, tofqdns-*, "*standalone-dns-proxy*", "*policy-secrets-*", sidecar-istio-proxy-image, loadbalancer-l7-*]
  tuning: varve has its own proxies for DNS and HTTP
- values:
  - hubble.relay
  - hubble.ui
  - hubble.tls
  - hubble.metrics
  - hubble.export
  - hubble.annotations
  - hubble.hostUsers
  - hubble.listenAddress
  - hubble.socketPath
  - hubble.peerService
  - hubble.preferIpv6
  - hubble.skipUnknownCGroupIDs
  - hubble.networkPolicyCorrelation
  - hubble.eventBufferCapacity
  - hubble.eventQueueSize
  - certgen
  - preferIpv6
  - monitor
  settings: [hubble-*, enable-hubble-open-metrics, monitor-aggregation*, bpf-events-*, trace-sock, ip-tracing-option-type, prefer-ipv6]
  tuning: varve records flows in its own way; see docs/operations/web-ui.md
- values: [dashboards, prometheus.metrics, prometheus.controllerGroupMetrics, prometheus.serviceMonitor.trustCRDsExist, prometheus.serviceMonitor.jobLabel, nat]
  settings: [metrics, metrics-*, controller-group-metrics, nat-map-stats-*]
  tuning: varve has its own metrics; `varve monitoring manifests` prints dashboards and alerts
- values: [clustermesh, cluster.id]
  settings: [clustermesh-*, cluster-id, max-connected-clusters]
  tuning: varve connects clusters in its own way; see docs/networking/clustermesh.md
- values: [etcd, identityAllocationMode, identityChangeGracePeriod, ciliumEndpointSlice, enableCiliumEndpointSlice, annotateK8sNode, wellKnownIdentities, remoteNodeIdentity, enableCnpStatusUpdates, endpointStatus, enableK8sEndpointSlice, enableK8sEventHandover]
  settings: [etcd-config, kvstore*, identity-*, ces-*, enable-cilium-endpoint-slice, annotate-k8s-node, enable-well-known-identities, enable-remote-node-identity, "*cnp-status*", enable-k8s-endpoint-slice, auto-create-cilium-node-resource]
  tuning: varve keeps identities, endpoints and nodes in its log
- {values: [labels], tuning: "policies can select by every label; each one that this changes has its own line"}
- {values: [nodeLabels], usedBy: [fromNodes, toNodes], lacks: "policies can select nodes by every label, also by those that this leaves out; check them"}
- values: [k8sClientRateLimit, k8sClientExponentialBackoff, apiRateLimit, k8s.requireIPv4PodCIDR, k8s.requireIPv6PodCIDR, k8sServiceHostRef, k8sServiceLookupConfigMapName, k8sServiceLookupNamespace, waitForKubeProxy, ipam.ciliumNodeUpdateRate, ipam.multiPoolPreAllocation, ipam.installUplinkRoutesForDelegatedIPAM, ipam.nodeSpec, ipam.operator.externalAPILimitBurstSize, ipam.operator.externalAPILimitQPS]
  settings: [k8s-client-*, api-rate-limit, k8s-require-*, ipam-*, limit-ipam-api-*, install-uplink-routes-for-delegated-ipam]
  tuning: one node follows Kubernetes for all
- values: [bpf.policyMapMax, bpf.lbMapMax, bpf.natMax, bpf.neighMax, bpf.nodeMapMax, bpf.authMapMax, bpf.policyStatsMapMax, bpf.mapDynamicSizeRatio, bpf.preallocateMaps, bpf.distributedLRU, bpf.policyMapPressureMetricsThreshold, endpointLockdownOnMapOverflow, conntrackGCInterval, conntrackGCMaxInterval]
  settings: [bpf-*-max, bpf-map-dynamic-size-ratio, preallocate-bpf-maps, bpf-distributed-lru, bpf-policy-map-*, enable-endpoint-lockdown-on-policy-overflow]
  tuning: varve has other maps, and sizes them itself
- values: [socketLB.enabled, socketLB.terminatePodConnections, socketLB.tracing, loadBalancer.acceleration, loadBalancer.dsrDispatch, loadBalancer.experimental, loadBalancer.protocolDifferentiation, loadBalancer.reflectorWaitTime, maglev.hashSeed, nodePort.range, nodePort.bindProtection, nodePort.autoProtectPortRange, nodePort.directRoutingDevice, nodePort.enableDynamicSourceLookup, nodePort.enableHealthCheckLoadBalancerIP, enableNoServiceEndpointsRoutable, bpf.disableExternalIPMitigation]
  settings: [bpf-lb-sock*, bpf-lb-acceleration, bpf-lb-dsr-*, bpf-lb-maglev-hash-seed, node-port-*, enable-auto-protect-node-port-range, direct-routing-device, enable-health-check-loadbalancer-ip, enable-no-service-endpoints-routable, disable-external-ip-mitigation, enable-experimental-lb, bpf-lb-proto-diff, lb-reflector-wait-time, enable-dynamic-source-lookup-nodeport]
  tuning: it tunes Cilium's load balancer
- {settings: [bpf-ct-timeout-service-tcp-grace], tuning: each new connection gets its backend chosen again}
- values: [l2announcements]
  settings: [l2-announcements-*]
  tuning: varve chooses the node for an address in its log, without Leases
- values: [bgpControlPlane.statusReport, bgpControlPlane.routerIDAllocation, bgpControlPlane.v2Enabled]
  settings: [enable-bgp-control-plane-status-report]
  tuning: it tunes Cilium's BGP; objects always get their conditions, and `varve bgp peers` shows the sessions
- values:
  - bpf.ctAccounting
  - bpf.events
  - bpf.monitorAggregation
  - bpf.monitorInterval
  - bpf.monitorFlags
  - bpf.monitorTraceIPOption
  - bpf.hostLegacyRouting
  - bpf.tproxy
  - bpf.vlanBypass
  - bpf.enableTCX
  - bpf.clockProbe
  - bpfClockProbe
  - directRoutingSkipUnreachable
  - disableIptablesFeederRules
  - enableIdentityMark
  - enableRuntimeDeviceDetection
  - enableTunnelBIGTCP
  - enableXTSocketFallback
  - endpointPolicyUpdateTimeoutDuration
  - endpointRoutes
  - installIptablesRules
  - installNoConntrackIptablesRules
  - iptablesLockTimeout
  - iptablesRandomFully
  - ipMasqAgent.config.resyncInterval
  - l2NeighDiscovery
  - pmtuDiscovery
  - tunnelSourcePortRange
  settings: [bpf-conntrack-accounting, enable-host-legacy-routing, enable-bpf-tproxy, vlan-bpf-bypass, enable-tcx, enable-bpf-clock-probe, direct-routing-skip-unreachable, "*iptables*", enable-identity-mark, "*device-detection", enable-xt-socket-fallback, endpoint-policy-update-timeout, enable-endpoint-routes, enable-local-node-route, enable-l2-neigh-discovery, arping-refresh-period, "*pmtu*", tunnel-source-port-range]
  tuning: it tunes Cilium's datapath
- values: [encryption.wireguard, encryption.ztunnel, encryption.mountPath, encryption.interface, encryption.ipsec.mountPath, encryption.ipsec.interface, encryption.ipsec.keyWatcher, encryption.ipsec.keyRotationDuration, encryption.ipsec.encryptedOverlay, encryption.strictMode.cidr, encryption.strictMode.allowRemoteNodeIdentities, encryption.strictMode.egress]
  settings: [wireguard-*, ztunnel-*, ipsec-*, enable-ipsec-*, encrypt-interface, encryption-strict-*]
  tuning: varve encrypts in its own way; see docs/networking/ipsec.md
- values: [healthChecking, endpointHealthChecking, healthPort, clusterHealthPort, healthCheckICMPFailureThreshold, connectivityProbeFrequencyRatio, startupProbe, livenessProbe, readinessProbe, keepDeprecatedProbes, terminationGracePeriodSeconds]
  settings: ["*health-checking", "*-health-port", health-check-icmp-failure-threshold, connectivity-probe-frequency-ratio]
  tuning: varve has its own probes and checks
- values: [debug.verbose, debug.metricsSamplingInterval, pprof, logSystemLoad]
  settings: [debug-verbose, pprof*, log-system-load]
  tuning: it is for debugging Cilium
- values:
  - affinity.podAntiAffinity
  - cgroup.autoMount
  - cleanBpfState
  - cleanState
  - cni.chainingTarget
  - cni.confFileMountPath
  - cni.configMapKey
  - cni.enableRouteMTUForCNIChaining
  - cni.hostConfDirMountPath
  - cni.iptablesRemoveAWSRules
  - cni.logFile
  - cni.resources
  - cni.uninstall
  - configDriftDetection
  - containerRuntime
  - daemon
  - enableCriticalPriorityClass
  - keepDeprecatedLabels
  - name
  - nodeinit
  - podSecurityContext
  - preflight
  - resourceQuotas
  - scheduling
  - secretsNamespaceAnnotations
  - secretsNamespaceLabels
  - securityContext
  - serviceAccounts
  - sleepAfterInit
  - sysctlfix
  - tmpVolume
  - upgradeCompatibility
  settings: [clean-cilium-*, cni-log-file, cni-uninstall, cni-chaining-target, cni-external-routing, write-cni-conf-when-ready, enable-route-mtu-for-cni-chaining, procfs, "*drift-checker", enable-dynamic-config]
  tuning: it is about how Cilium's pods run
- values: [authentication]
  settings: [mesh-auth-*, l2-*, "*bgp-*", "*gateway-api-*", ingress-*, enable-ingress-*, enforce-ingress-https, egress-gateway-*, lrp-*, vtep-*, datapath-plugins-*, eni-*, aws-*, ec2-*, update-ec2-adapter-limit-via-api, azure-*, alibabacloud-*, "*-filter"]
  tuning: it only tunes a feature that has a switch of its own
