# Settings that Cilium also has use Cilium's names; `varve migrate check` translates a values file of Cilium.
# Helm refuses values that are not in this file, and those that lack another one (files/needs.yaml).

image:
  repository: localhost/varve # build it with `make image`, push it to your registry, and put that name here
  tag: dev
  digest: "" # sha256:...
  useDigest: true # false: use the tag, even if there is a digest
  override: "" # the whole name, in place of repository, tag and digest
  pullPolicy: IfNotPresent
imagePullSecrets: [] # such as [{name: registry}]

# An address or a DNS name of the API server that works without Services. It is needed if no kube-proxy runs.
k8sServiceHost: ""
k8sServicePort: 443
k8s:
  apiServerURLs: "" # several addresses, tried before k8sServiceHost: "https://192.0.2.1:6443 https://192.0.2.2:6443"
k8sClientRateLimit: # for each API group. Announcements make no requests, so there is no need to raise it
  qps: 0 # 0: 50, and no limit for writing the VIPs of Services
  burst: 0 # 0: 100

cluster:
  name: default
  voters: 3 # number of Raft voters, if there are enough nodes: 3 or 5
  voterLabel: "" # KEY or KEY=VALUE of the Nodes that may vote besides the control plane. Set it if no Node has the control-plane label, or all nodes get a voter's rights

# IPAM and routing; see docs/networking/addresses.md and docs/networking/routing.md

ipam:
  mode: kubernetes # pods get addresses from spec.podCIDRs of their Node; or cluster-pool
  operator: # one IPv4 and one IPv6 pool, for a new cluster with the mode cluster-pool; `varve cluster pools` changes them later
    clusterPoolIPv4PodCIDRList: [10.244.0.0/16]
    clusterPoolIPv4MaskSize: 24
    clusterPoolIPv6PodCIDRList: ["fd00:10:244::/48"]
    clusterPoolIPv6MaskSize: 64
ipv4:
  enabled: true
ipv6:
  enabled: true # dual-stack, on the nodes that have IPv6
routingMode: tunnel # native: packets go to other nodes unchanged
autoDirectNodeRoutes: false # with routingMode native: add routes to nodes in the same L2 segment, and use the tunnel to others
tunnelProtocol: vxlan # the only one
tunnelPort: 8472 # UDP port of the VXLAN tunnel between nodes; with cni.chainingMode, 8473 is used in place of 8472
MTU: 0 # 0: the largest that fits between the nodes
enableIPv4Masquerade: true # SNAT IPv4 packets that leave the cluster to the node's address
enableIPv6Masquerade: true # SNAT IPv6 packets that leave the cluster to the node's address
ipv4NativeRoutingCIDR: "" # packets to this IPv4 CIDR are not masqueraded
ipv6NativeRoutingCIDR: "" # packets to this IPv6 CIDR are not masqueraded
ipMasqAgent:
  enabled: false # do not masquerade packets to the CIDRs in ipMasqAgent.config
  config: {} # such as nonMasqueradeCIDRs: [10.0.0.0/8]; {}: those of the ConfigMap ip-masq-agent, or private and reserved IPv4 CIDRs
openHostFirewall: true # if a node's firewall drops forwarded packets, add rules that accept those of pods
enableIPv4BIGTCP: false # needs Linux 6.3
enableIPv6BIGTCP: false
sockops:
  enabled: false # sockmap: TCP between pods of one node goes from socket to socket; see docs/networking/sockmap.md
ipvlan:
  masterDevice: "" # with bpf.datapathMode ipvlan: the nodes' NIC, such as eth0
bandwidthManager:
  enabled: true # the pods' annotations for bandwidth always apply
  bbr: false # BBR is the congestion control of TCP on the nodes and in new pods; needs the module tcp_bbr
  bbrHostNamespaceOnly: false # BBR only on the nodes; new pods get CUBIC
sctp:
  enabled: true # always

encryption: # IPsec for packets from pods to other nodes; see docs/networking/ipsec.md
  enabled: false
  type: ipsec # the only one
  nodeEncryption: false # also encrypt the nodes' own packets
  nodeEncryptionExemptPorts: [] # further ports that stay in clear text, because a node needs them before its agent runs, such as [22, 53/udp]
  strictMode:
    enabled: false # drop packets that cannot be encrypted
  ipsec:
    keySource: file # file: the Secret of secretName; certificates: those of the nodes, so no Secret is needed; both: certificates, and the Secret for nodes without
    secretName: varve-ipsec-keys # Cilium's cilium-ipsec-keys has the same format
    keyFile: keys

cni:
  install: true
  exclusive: true # rename the configurations of other CNIs
  chainingMode: none # generic-veth or flannel: another plugin connects pods; see docs/networking/cni-chaining.md
  confPath: /etc/cni/net.d
  binPath: /opt/cni/bin
  version: 1.0.0 # 1.1.0 lets runtimes ask for the plugin's status; containerd 1.6 refuses it
manageExistingContainers: false # apply policy to pods that another CNI has connected
flannel:
  masterDevice: "" # of the pods of another CNI, apply policy only to those on this bridge, such as cni0

# Services; see docs/load-balancing/services.md

kubeProxyReplacement: true # false: kube-proxy handles Services
kubeProxyReplacementHealthzBindAddr: "" # where load balancers ask for /healthz; "": port 10256; "off": nowhere
socketLB:
  enabled: true # false: DNAT each packet, which works only for pods
  hostNamespaceOnly: false # true for Kata, gVisor and service meshes that need the ClusterIP
loadBalancer:
  algorithm: random # maglev: every node chooses the same backend for a connection from outside
  mode: snat # dsr (direct server return): a backend on another node sees the client's address, and replies directly; hybrid: dsr for TCP only
maglev:
  tableSize: 16381 # a prime number, at least 100 times the number of a service's backends
devices: [] # NICs where clients outside reach NodePorts, such as eth0, bond+ or "!eth1"; []: those with a default route or an address
externalIPs:
  enabled: true # always, with kubeProxyReplacement

# LB-IPAM, L2 announcements and BGP; see docs/operations/kubernetes.md. To switch a kind off is the same as to delete its objects.

enableLBIPAM: true # Services of type LoadBalancer get VIPs from CiliumLoadBalancerIPPools, if there are any
defaultLBServiceIPAM: lbipam # none: Services without a loadBalancerClass are left to another controller
l2announcements:
  enabled: false # announce VIPs by ARP and NDP, as CiliumL2AnnouncementPolicies say. varve uses no Leases for them, so there are no timers to set
bgpControlPlane:
  enabled: false # watch CiliumBGPClusterConfigs and the other BGP CRDs
  secretsNamespace: # for the BGP passwords. Every node may read all Secrets there, so better give them their own
    name: kube-system
    create: false
  resources: # of the container with the BGP speaker; see docs/load-balancing/bgp.md
    requests: {cpu: 10m, memory: 32Mi}

clustermesh: # connections to other clusters; see docs/networking/clustermesh.md
  secretName: "" # a Secret with a key NAME.json for each other cluster; its value is the output of `varve clustermesh describe` there
  dns: "" # HOST:PORT of a DNS server on each node for exported services, such as ":5300"
  staleness: 1m # the backends of a cluster that is silent for so long get connections only if there are no others
  mcsapi:
    enabled: false # lets varve write Services and EndpointSlices for services of other clusters; secretName does so too

# Policy; see docs/policy/network-policy.md

policyEnforcementMode: default # always: also isolate pods that no policy selects; never: enforce nothing
policyAuditMode: false # do not drop packets that policy denies; only report them
policyCIDRMatchMode: "" # "pods": an ipBlock of a NetworkPolicy also matches pods, which Kubernetes' own tests expect
hostFirewall:
  enabled: true # policies with a nodeSelector always apply
k8sClusterNetworkPolicy:
  enabled: true # ClusterNetworkPolicy always applies, once you have installed its CRD
nodeSelectorLabels: true # policies can always select nodes as peers by their labels
groups: # for toGroups and fromGroups
  machines: {} # GROUP: {MACHINE: [ADDRESS, ...]}
  interval: 5m # how often AWS is asked for its groups
l7Proxy: true # false: run no proxies; what DNS and HTTP rules would allow is then dropped
dnsProxy: # see docs/policy/dns.md
  dnsRejectResponseCode: refused # the response to a DNS query that no rule allows; or nameError
  enableDnsCompression: true
  endpointMaxIpPerHostname: 1000 # addresses that are kept for one name of one pod
  endpointMaxIpTotal: 16384 # addresses that are kept for all names of one pod
  idleConnectionGracePeriod: 0s # how long an address stays allowed after its TTL and its last connection
  minTtl: 0 # shortest time that an address from a DNS response stays allowed, in seconds
  proxyPort: 0 # 0: a free one. A new proxy also takes a free one while the old proxy has this port
  proxyResponseMaxDelay: 100ms # how long a response may wait until its addresses are allowed
  logMaxBytes: 67108864 # largest size of the DNS query log
  healthPort: 9967 # for the proxy's probes and metrics; at 127.0.0.1, unless prometheus has a Service
  maxSurge: 100% # on how many nodes at once a new pod of the DaemonSet varve-dns-proxy takes over; see docs/policy/dns.md
  terminationGracePeriodSeconds: 60 # how long an old proxy pod serves its open connections after a new one has taken over
  resources:
    requests: {cpu: 100m, memory: 64Mi}

# History, flows, metrics and logs

history: # of the log, on each node
  maxAge: 0s # 0s: no limit
  maxBytes: -1 # 0: no limit; -1: 10 GiB or a tenth of the disk, whichever is less
  recordUsers: false # name the user, not the field manager, who changes a policy, Service or namespace; see docs/operations/kubernetes.md
archive: # a copy of the log that outlives all nodes; see docs/log/archive.md
  url: "" # s3://BUCKET/PREFIX[?addressing=auto|virtual|path], or the path of a folder that all nodes have mounted
  secretName: "" # a Secret with the voters' variables for AWS: AWS_REGION, AWS_ACCESS_KEY_ID, AWS_ENDPOINT_URL, ...
  claimName: "" # for a folder: a ReadWriteMany claim to mount at url, instead of the nodes' folder; agents cannot start without it
  interval: 10s # how often new events are copied; at most 10s
  flowsMaxAge: 720h # how long summaries of flows are kept; 0s: no flows are archived
  parquet: false # also keep events and flows as Parquet tables, for SQL engines
jetstream: # send each event to a stream of your NATS JetStream; see docs/log/jetstream.md
  url: "" # nats://HOST:4222 or tls://HOST:4222; separate several with commas
  secretName: "" # a Secret with some of the keys user, password, token, nats.creds, nkey, ca.crt, tls.crt and tls.key
  subject: "" # to which the kind of each event is added; "": varve.CLUSTER
hubble: # each agent answers Hubble's clients for the whole cluster, so there is no relay; see docs/operations/web-ui.md
  enabled: true # false: record no flows
  record: # of flows, on each node
    maxAge: 168h
    maxBytes: 268435456
  metrics:
    enabled: [] # Hubble flow metrics at prometheus.port, such as "drop:labelsContext=source_namespace"; see docs/reference/metrics.md
  ui:
    enabled: false # each node serves the web UI on its own IP, to those who have a URL from `varve ui link`
    port: 12000
    tls:
      secretName: "" # a Secret of the type kubernetes.io/tls; "": the node's own certificate
disableEndpointCRD: true # false: keep a CiliumEndpoint for each pod, for `kubectl get cep`; see docs/operations/kubernetes.md
prometheus:
  enabled: false # true: other machines can read /metrics, without authentication
  port: 9962
  metricsService: false # make the Service varve-metrics, for agents and proxies
  serviceMonitor:
    enabled: false # make the Service varve-metrics, and a ServiceMonitor for the Prometheus Operator
    namespace: "" # "": that of varve
    labels: {}
    annotations: {}
    interval: 10s
    scrapeTimeout: ""
    relabelings: []
    metricRelabelings: []
debug:
  enabled: false # the same as logOptions.level debug
logOptions:
  level: info
  format: text # or json

# The kernel

bpf:
  root: /sys/fs/bpf # where the nodes have the BPF file system
  autoMount:
    enabled: true # false: it is mounted already, so no container is privileged
  datapathMode: veth # or ipvlan
  masquerade: false # masquerade with eBPF programs instead of nftables
  ctTcpMax: 0 # conntrack entries; all protocols share the sum of ctTcpMax and ctAnyMax. 0: the built-in size
  ctAnyMax: 0 # added to ctTcpMax
  policyMapMax: 0 # entries of the policy map, for all pods of a node together; 0: the map grows by itself
  fragmentsMapMax: 0
  mapMax: {} # sizes of BPF maps by name, such as classes: 1048576
  memoryRequestMiB: 192 # for the maps; added to resources.requests.memory if that has its default and there is no limit
cgroup:
  hostRoot: /sys/fs/cgroup # where the nodes have cgroup2

# The pods

namespaceOverride: "" # "": the namespace of the release
commonLabels: {} # for all objects
annotations: {} # for the DaemonSets
podLabels: {}
podAnnotations: {}
serviceAccounts:
  cilium: # the agent's account, under Cilium's key
    annotations: {}
resources: # for the agent. Without a request for CPU, pods start very slowly on a busy node
  requests: {cpu: 100m, memory: 256Mi}
initResources: {}
priorityClassName: system-node-critical
tolerations:
- operator: Exists
nodeSelector:
  kubernetes.io/os: linux
affinity: {}
updateStrategy: # of the agents; OnDelete also holds for the proxies
  type: RollingUpdate
  rollingUpdate: {maxUnavailable: 1}
minReadySeconds: 0
terminationGracePeriodSeconds: 15
dnsPolicy: "" # of the agent's pod; the agent finds Services with each. "": Default, unless extra containers may need the cluster's DNS
podSecurityContext: {} # added to the profiles of AppArmor and SELinux that varve needs
startupProbe:
  periodSeconds: 2
  failureThreshold: 150
livenessProbe:
  periodSeconds: 30
  failureThreshold: 10
readinessProbe:
  periodSeconds: 5
  failureThreshold: 3
extraConfig: {} # flags of the agent for timers, lifetimes of flows and snapshots, such as leader-timeout: 1s or bpf-ct-timeout-regular-tcp: 6h
extraArgs: [] # for `varve agent`; the chart does not check them
extraEnv: [] # for the agent; the DNS proxy gets those that are neither from a Secret nor for a cloud, such as AWS_*
extraVolumes: []
extraVolumeMounts: [] # for the agent
extraHostPathMounts: [] # for the agent: {name, hostPath, mountPath}, and perhaps hostPathType, readOnly, mountPropagation
extraInitContainers: []
extraContainers: []

operator:
  unmanagedPodWatcher:
    restart: true # lets varve restart pods of the cluster's DNS that another CNI has connected

upgrade: # `helm rollback` works until an upgrade is finished; see docs/operations/upgrade.md
  finishAfter: 7d # finish this long after the last node's upgrade; 0: never by itself
  finish: "" # finish as soon as all nodes run exactly this version, as `varve version` prints it
uninstall: # what `helm uninstall` does on each node
  cleanup: true # remove interfaces, eBPF programs, rules and the CNI plugin, so that another CNI can take over
  deleteHistory: false # also delete /var/lib/varve, with the log
