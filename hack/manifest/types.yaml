# JSON Schema for the values of the chart whose default does not say enough. Other values get the type of their default.
# A list or a mapping must be here; its entries are then no values of their own.

image.tag: {type: [string, number], minLength: 1}
image.repository: {minLength: 1}
image.digest: {pattern: "^(sha256:[0-9a-f]{64})?$"}
image.pullPolicy: {enum: [Always, IfNotPresent, Never]}
imagePullSecrets: {items: {type: object, required: [name], properties: {name: {type: string}}, additionalProperties: false}}
# The word "auto" asks Cilium's chart to look the address up.
k8sServiceHost: {not: {const: auto}}
k8sServicePort: &port {minimum: 1, maximum: 65535}
k8s.apiServerURLs: {pattern: '^\s*((https://)?([-\w.$()]+|\[[\w:.$()]+\])(:[0-9]+)?/?([\s,]+|$))*$'}
cluster.name: {type: [string, integer], pattern: "^[-0-9A-Za-z_.]*$"}
cluster.voters: {enum: [3, 5]}
cluster.voterLabel: {pattern: '^(([a-z0-9][-a-z0-9.]*/)?[0-9A-Za-z]([-\w.]*[0-9A-Za-z])?(=[-\w.]*)?)?$'}

ipam.mode: {enum: [kubernetes, cluster-pool]}
ipam.operator.clusterPoolIPv4PodCIDRList: {minItems: 1, maxItems: 1, items: {type: string, pattern: "^[0-9]+(\\.[0-9]+){3}/[0-9]+$"}}
ipam.operator.clusterPoolIPv4MaskSize: {maximum: 30}
ipam.operator.clusterPoolIPv6PodCIDRList: {minItems: 1, maxItems: 1, items: {type: string, pattern: "^[0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]+$"}}
ipam.operator.clusterPoolIPv6MaskSize: {maximum: 126}
routingMode: {enum: [tunnel, native]}
tunnelProtocol: {enum: [vxlan]}
tunnelPort: &portOrZero {maximum: 65535}
MTU: {maximum: 65535, if: {not: {const: 0}}, then: {minimum: 1280}}
ipv4NativeRoutingCIDR: {pattern: "^([0-9]+(\\.[0-9]+){3}/[0-9]+)?$"}
ipv6NativeRoutingCIDR: {pattern: "^([0-9a-fA-F]*:[0-9a-fA-F:]+/[0-9]+)?$"}
ipMasqAgent.config:
  additionalProperties: false
  properties:
    nonMasqueradeCIDRs: {type: array, items: {type: string, pattern: "^[0-9a-fA-F.:]+/[0-9]+$"}}
    masqLinkLocal: {type: boolean}
    masqLinkLocalIPv6: {type: boolean}
bandwidthManager.enabled: &always {enum: [true]}
sctp.enabled: *always
externalIPs.enabled: *always
defaultLBServiceIPAM: {enum: [lbipam, none]}
bgpControlPlane.secretsNamespace.name: {pattern: "^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$"}
encryption.type: {enum: [ipsec]}
encryption.ipsec.keySource: {enum: [file, certificates, both]}
encryption.nodeEncryptionExemptPorts: {maxItems: 8, items: {type: [integer, string], minimum: 1, maximum: 65535, pattern: "^[0-9]+(/(tcp|udp|TCP|UDP))?$"}}
cni.chainingMode: {enum: [none, generic-veth, flannel]}
cni.confPath: &path {pattern: ^/}
cni.binPath: *path

kubeProxyReplacementHealthzBindAddr: {pattern: "^(|off|[^ ]*:[0-9]+)$"}
loadBalancer.algorithm: {enum: [random, maglev]}
loadBalancer.mode: {enum: [snat, dsr, hybrid]}
maglev.tableSize: {enum: [251, 509, 1021, 2039, 4093, 8191, 16381, 32749, 65521, 131071]}
# Entries such as eth0, eth+ and !eth1, separated by spaces or commas.
devices:
  type: [array, string]
  pattern: "^ *(!?([^+!$, ]+[+]?|[+])([, ]+|$))*$"
  items: {type: string, pattern: "^(!?([^+!$, ]+[+]?|[+])(,|$))+$"}
clustermesh.dns: {pattern: "^([^ ]*:[0-9]+)?$"}
clustermesh.staleness: &duration {pattern: '^([0-9]+d|([0-9]+d)?([0-9]+(\.[0-9]+)?(us|ms|s|m|h))+)$'}

policyEnforcementMode: {enum: [default, always, never]}
policyCIDRMatchMode: {enum: ["", pods]}
hostFirewall.enabled: *always
k8sClusterNetworkPolicy.enabled: *always
nodeSelectorLabels: *always
groups.machines: {additionalProperties: {type: object, additionalProperties: {type: array, items: {type: string}}}}
groups.interval: *duration
dnsProxy.dnsRejectResponseCode: {enum: [refused, nameError]}
dnsProxy.idleConnectionGracePeriod: *duration
dnsProxy.endpointMaxIpPerHostname: &positive {minimum: 1}
dnsProxy.endpointMaxIpTotal: *positive
dnsProxy.minTtl: {pattern: '^(0|-1|[1-9][0-9]*|([0-9]+d)?([0-9]+[hms])*)$'}
dnsProxy.logMaxBytes: &size {pattern: '^(-1|(0|[1-9][0-9]*)( ?B|(\.[0-9]+)? ?(k|[KMGT]i?)B?)?)?$'}
dnsProxy.proxyPort: *portOrZero
dnsProxy.proxyResponseMaxDelay: *duration
dnsProxy.healthPort: *port
dnsProxy.maxSurge: {type: [string, integer], minimum: 1, pattern: "^([1-9][0-9]*|([1-9][0-9]?|100)%)$"}
dnsProxy.terminationGracePeriodSeconds: {minimum: 3, pattern: "^([3-9]|[1-9][0-9]+)?$"}
dnsProxy.resources: &resources {additionalProperties: false, properties: {requests: {}, limits: {}, claims: {}}}
bgpControlPlane.resources: *resources

upgrade.finishAfter: {type: [string, integer], if: {not: {const: "0"}}, then: *duration, minimum: 0, maximum: 0}
upgrade.finish: {type: [string, integer, boolean]} # the templates refuse a boolean, and name the remedy
history.maxAge: *duration
history.maxBytes: {<<: *size, minimum: -1}
archive.url: {pattern: "^(/.*|s3://.+)?$"}
archive.interval: *duration
archive.flowsMaxAge: *duration
jetstream.url: {pattern: "^((nats|tls|wss?)://[^@]+)?$"}
jetstream.subject: {pattern: "^([A-Za-z0-9_-]+([.][A-Za-z0-9_-]+)*)?$"}
hubble.record.maxAge: *duration
hubble.record.maxBytes: {<<: *size, minimum: 1048576}
hubble.metrics.enabled: # what the agent's --hubble-metrics takes; a test of agent/internal/flowmetrics compares them
  items:
    type: string
    pattern: "^((drop|flow|httpV2|tcp|icmp|port-distribution)(:(((source|destination)(Egress|Ingress)?Context=(app|dns|identity|ip|namespace|pod|pod-name|pod-short|reserved-identity|workload|workload-name)([|](app|dns|identity|ip|namespace|pod|pod-name|pod-short|reserved-identity|workload|workload-name))*|labelsContext=((source|destination)_(app|ip|namespace|pod|workload)|traffic_direction)(,((source|destination)_(app|ip|namespace|pod|workload)|traffic_direction))*)(;|$))+)?|dns(:((query|ignoreAAAA|(source|destination)(Egress|Ingress)?Context=(app|dns|identity|ip|namespace|pod|pod-name|pod-short|reserved-identity|workload|workload-name)([|](app|dns|identity|ip|namespace|pod|pod-name|pod-short|reserved-identity|workload|workload-name))*|labelsContext=((source|destination)_(app|ip|namespace|pod|workload)|traffic_direction)(,((source|destination)_(app|ip|namespace|pod|workload)|traffic_direction))*)(;|$))+)?)$"
hubble.ui.port: *port
prometheus.port: *port
prometheus.serviceMonitor.labels: &texts {additionalProperties: {type: [string, number, boolean, "null"]}}
prometheus.serviceMonitor.annotations: *texts
prometheus.serviceMonitor.interval: {pattern: "^([0-9]+(ms|s|m|h))*$"}
prometheus.serviceMonitor.scrapeTimeout: {pattern: "^([0-9]+(ms|s|m|h))*$"}
prometheus.serviceMonitor.relabelings: &objects {items: {type: object}}
prometheus.serviceMonitor.metricRelabelings: *objects
logOptions.level: {enum: [debug, info, warn, error]}
logOptions.format: {enum: [text, json]}

bpf.root: *path
bpf.datapathMode: {enum: [veth, ipvlan]}
bpf.mapMax: {additionalProperties: &count {type: [integer, string, "null"], minimum: 1, pattern: "^[1-9][0-9]*$"}}
cgroup.hostRoot: *path

# The DaemonSet selects its pods by k8s-app.
commonLabels: &labels {<<: *texts, propertyNames: {not: {const: k8s-app}}}
podLabels: *labels
annotations: *texts
podAnnotations: *texts
serviceAccounts.cilium.annotations: *texts
resources: *resources
initResources: *resources
tolerations: *objects
nodeSelector: {additionalProperties: {type: [string, "null"]}}
affinity: {additionalProperties: false, properties: {nodeAffinity: {}, podAffinity: {}, podAntiAffinity: {}}}
updateStrategy: {additionalProperties: false, properties: {type: {enum: [RollingUpdate, OnDelete, null]}, rollingUpdate: {}}}
dnsPolicy: {enum: ["", ClusterFirstWithHostNet, ClusterFirst, Default]}
podSecurityContext: {}
startupProbe.periodSeconds: *positive
startupProbe.failureThreshold: *positive
livenessProbe.periodSeconds: *positive
livenessProbe.failureThreshold: *positive
readinessProbe.periodSeconds: *positive
readinessProbe.failureThreshold: *positive
extraConfig:
  additionalProperties: false
  properties:
    node-report-interval: &timer {<<: *duration, type: [string, "null"]}
    node-silent-after: *timer
    leader-timeout: *timer
    drift-interval: *timer
    bpf-ct-timeout-regular-any: &lifetime {pattern: '^([1-9][0-9]*[dhms]([0-9]+[hms])*)$', type: [string, "null"]}
    bpf-ct-timeout-regular-tcp: *lifetime
    bpf-ct-timeout-regular-tcp-fin: *lifetime
    bpf-ct-timeout-regular-tcp-syn: *lifetime
    bpf-ct-timeout-service-any: *lifetime
    bpf-ct-timeout-service-tcp: *lifetime
    snapshot-threshold: *count
    checkpoint-events: *count
extraArgs: {items: {type: [string, number]}}
extraEnv: &named {items: {type: object, required: [name]}}
extraVolumes: *named
extraVolumeMounts: {items: {type: object, required: [name, mountPath]}}
extraHostPathMounts:
  items:
    type: object
    required: [name, hostPath, mountPath]
    additionalProperties: false
    properties: {name: {}, hostPath: {}, hostPathType: {}, mountPath: {}, readOnly: {}, mountPropagation: {}}
extraInitContainers: *named
extraContainers: *named
