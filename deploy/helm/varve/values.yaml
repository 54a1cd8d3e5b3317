# Settings that Cilium also has use Cilium's names.

image:
  repository: localhost/varve # build it with `make image`, push it to your registry, and put that name here
  tag: dev
  pullPolicy: IfNotPresent

# An address of the API server that works without Services. It is needed if no kube-proxy runs.
k8sServiceHost: ""
k8sServicePort: 443

cluster:
  name: default

ipam:
  mode: kubernetes # pods get addresses from spec.podCIDRs of their Node; or cluster-pool
  operator: # pools for the mode cluster-pool
    clusterPoolIPv4PodCIDRList: [10.244.0.0/16]
    clusterPoolIPv4MaskSize: 24
    clusterPoolIPv6PodCIDRList: ["fd00:10:244::/48"]
    clusterPoolIPv6MaskSize: 64

ipv4:
  enabled: true
ipv6:
  enabled: true # on the nodes that have IPv6
enableIPv4Masquerade: true
enableIPv6Masquerade: true
ipv4NativeRoutingCIDR: ""
ipv6NativeRoutingCIDR: ""
MTU: 0 # 0: the largest that fits between the nodes
tunnelPort: 8472 # UDP port of the tunnel between nodes

encryption: # for packets from pods to other nodes; see docs/encryption.md
  enabled: false
  nodeEncryption: false # also encrypt the nodes' own packets
  strictMode:
    enabled: false # drop packets that cannot be encrypted
  ipsec:
    secretName: varve-ipsec-keys # Cilium's cilium-ipsec-keys has the same format
    keyFile: keys

archive: # a copy of the log that outlives all nodes; see docs/archive.md
  url: "" # s3://BUCKET/PREFIX, or the path of a folder that all nodes have mounted
  secretName: "" # a Secret whose keys become the agent's environment: AWS_REGION, AWS_ACCESS_KEY_ID, AWS_ENDPOINT_URL, ...
  claimName: "" # for a folder: a ReadWriteMany claim to mount at url, instead of the nodes' folder

clustermesh: # connections to other clusters; see docs/clustermesh.md
  secretName: "" # a Secret with a key NAME.json for each other cluster; its value is the output of `varve clustermesh describe` there
  dns: "" # HOST:PORT of a DNS server on each node for exported services, such as ":5300"
  mcsapi:
    enabled: false # lets varve write Services and EndpointSlices for services of other clusters; secretName does so too

kubeProxyReplacement: true # false: kube-proxy handles Services
socketLB:
  hostNamespaceOnly: false # true for Kata, gVisor and service meshes that need the service's address
devices: [] # interfaces where clients outside reach node ports; []: those with a default route or an address

cni:
  install: true
  exclusive: true # rename the configurations of other networks
  confPath: /etc/cni/net.d
  binPath: /opt/cni/bin
  version: 1.0.0 # 1.1.0 lets runtimes ask for the plugin's status; containerd 1.6 refuses it

policyCIDRMatchMode: "" # "pods": an ipBlock of a NetworkPolicy also matches pods, which Kubernetes' own tests expect
policyAuditMode: false # let packets pass that policy would drop, and only report them

prometheus:
  enabled: false # true: other machines can read /metrics, without authentication
  port: 9962

bpf:
  mapMax: {} # sizes of BPF maps by name, such as classes: 1048576

operator:
  unmanagedPodWatcher:
    restart: true # lets varve restart pods of the cluster's DNS that another network has connected

uninstall: # what `helm uninstall` does on each node
  cleanup: true # remove interfaces, programs, rules and the CNI plugin, so that another network can take over
  deleteHistory: false # also delete /var/lib/varve, with the log

extraArgs: [] # for `varve agent`
resources: # for the agent. Without a request for CPU, pods start very slowly on a busy node
  requests: {cpu: 100m, memory: 256Mi}
dnsProxy:
  healthPort: 9967 # at 127.0.0.1, for its probes
  resources:
    requests: {cpu: 100m, memory: 64Mi}
tolerations:
- operator: Exists
nodeSelector:
  kubernetes.io/os: linux
updateStrategy:
  type: RollingUpdate
  rollingUpdate: {maxUnavailable: 1}
