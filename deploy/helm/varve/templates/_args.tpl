{{- /* The arguments of the agent and of the DNS proxy. The templates whose names end in Flags print one in each line. */}}

{{- define "varve.agentArgs" }}
{{- concat (include "varve.agentFlags" . | splitList "\n" | compact) (.Values.extraArgs | default list | toStrings) | toYaml }}
{{- end }}

{{- define "varve.proxyArgs" }}
{{- include "varve.proxyFlags" . | splitList "\n" | compact | toYaml }}
{{- end }}

{{- /* Flags for the values that differ from their default. The argument is (list $ (dict FLAG PATH ...)). */}}
{{- define "varve.changedFlags" }}
{{- $changed := (first .).changed }}
{{- range $flag, $path := last . }}{{ if hasKey $changed $path }}
--{{ $flag }}={{ get $changed $path }}
{{- end }}{{ end }}
{{- end }}

{{- define "varve.logFlags" }}
{{- if .Values.debug.enabled }}
--log-level=debug
{{- end }}
{{- include "varve.changedFlags" (list . (dict "log-level" "logOptions.level" "log-format" "logOptions.format")) }}
{{- end }}

{{- define "varve.agentFlags" }}
agent
--kubernetes
--dns-proxy={{ ternary "external" "off" .Values.l7Proxy }}
--dns-socket=/run/varve/proxy/dns.sock
{{- if .Values.bgpControlPlane.enabled }}
--bgp-speaker=external
{{- end }}
--cluster-name={{ .Values.cluster.name }}
--ipam={{ .Values.ipam.mode }}
{{- if eq .Values.ipam.mode "cluster-pool" }}
--cluster-pool-ipv4-cidr={{ index .Values.ipam.operator.clusterPoolIPv4PodCIDRList 0 }}
--cluster-pool-ipv4-mask-size={{ .Values.ipam.operator.clusterPoolIPv4MaskSize }}
--cluster-pool-ipv6-cidr={{ index .Values.ipam.operator.clusterPoolIPv6PodCIDRList 0 }}
--cluster-pool-ipv6-mask-size={{ .Values.ipam.operator.clusterPoolIPv6MaskSize }}
{{- end }}
--enable-ipv4={{ .Values.ipv4.enabled }}
{{- if not .Values.ipv6.enabled }}
--enable-ipv6=false
{{- end }}
--enable-ipv4-masquerade={{ .Values.enableIPv4Masquerade }}
--enable-ipv6-masquerade={{ .Values.enableIPv6Masquerade }}
{{- with .Values.ipv4NativeRoutingCIDR }}
--ipv4-native-routing-cidr={{ . }}
{{- end }}
{{- with .Values.ipv6NativeRoutingCIDR }}
--ipv6-native-routing-cidr={{ . }}
{{- end }}
{{- with .Values.MTU }}
--mtu={{ . }}
{{- end }}
{{- if eq .Values.routingMode "native" }}
--routing-mode=native
--auto-direct-node-routes={{ .Values.autoDirectNodeRoutes }}
{{- end }}
--cni={{ .Values.cni.install }}
--cni-exclusive={{ .Values.cni.exclusive }}
--cni-version={{ .Values.cni.version }}
--kube-proxy-replacement={{ .Values.kubeProxyReplacement }}
--bpf-lb-sock-hostns-only={{ .Values.socketLB.hostNamespaceOnly }}
--cgroup-root=/host/cgroup
{{- range (ternary (.Values.devices | toString | splitList " " | compact) .Values.devices (kindIs "string" .Values.devices)) }}
--devices={{ . }}
{{- end }}
{{- if ne .Values.tunnelPort 8472 }}{{/* the agent's default depends on --cni-chaining-mode */}}
--tunnel-port={{ .Values.tunnelPort }}
{{- end }}
{{- if .Values.history.recordUsers }}
--k8s-record-users
{{- end }}
{{- with .Values.policyCIDRMatchMode }}
--policy-cidr-match-mode={{ . }}
{{- end }}
{{- if .Values.encryption.enabled }}
--enable-ipsec
--ipsec-key-source={{ .Values.encryption.ipsec.keySource }}
{{- if ne .Values.encryption.ipsec.keySource "certificates" }}
--ipsec-key-file=/etc/ipsec/{{ .Values.encryption.ipsec.keyFile }}
{{- end }}
{{- range .Values.encryption.nodeEncryptionExemptPorts }}
--encrypt-node-exempt-ports={{ include "varve.text" . }}
{{- end }}
--encrypt-node={{ .Values.encryption.nodeEncryption }}
--enable-encryption-strict-mode={{ .Values.encryption.strictMode.enabled }}
{{- end }}
{{- if .Values.clustermesh.secretName }}
--clustermesh-config=/etc/clustermesh
{{- end }}
{{- with .Values.clustermesh.dns }}
--clusterset-dns={{ . }}
{{- end }}
{{- with .Values.archive.url }}
--archive={{ . }}
{{- end }}
{{- with .Values.jetstream.url }}
--jetstream={{ . }}
{{- end }}
{{- with .Values.jetstream.subject }}
--jetstream-subject={{ . }}
{{- end }}
--policy-audit-mode={{ .Values.policyAuditMode }}
--prometheus-serve-addr={{ if not .Values.prometheus.enabled }}127.0.0.1{{ end }}:{{ .Values.prometheus.port }}
{{- range $name, $entries := .Values.bpf.mapMax }}{{ with $entries }}
--bpf-map-max={{ $name }}={{ include "varve.text" . }}
{{- end }}{{ end }}
{{- if not .Values.hubble.enabled }}
--flow-store-max-bytes=0
{{- end }}
{{- range .Values.hubble.metrics.enabled }}
--hubble-metrics={{ . }}
{{- end }}
{{- if .Values.hubble.ui.enabled }}{{/* the brackets are for IPv6, and do no harm to IPv4 */}}
--ui-serve-addr=[$(HOST_IP)]:{{ .Values.hubble.ui.port }}
{{- end }}
{{- if .Values.hubble.ui.tls.secretName }}
--ui-tls-cert-file=/etc/ui-tls/tls.crt
--ui-tls-key-file=/etc/ui-tls/tls.key
{{- end }}
{{- if .Values.groups.machines }}
--groups-file=/etc/groups/groups.yaml
{{- end }}
{{- include "varve.changedFlags" (list . (dict
  "archive-flows-max-age" "archive.flowsMaxAge"
  "archive-interval" "archive.interval"
  "archive-parquet" "archive.parquet"
  "bgp-secrets-namespace" "bgpControlPlane.secretsNamespace.name"
  "bpf-ct-global-any-max" "bpf.ctAnyMax"
  "bpf-ct-global-tcp-max" "bpf.ctTcpMax"
  "bpf-fragments-map-max" "bpf.fragmentsMapMax"
  "bpf-lb-algorithm" "loadBalancer.algorithm"
  "bpf-lb-mode" "loadBalancer.mode"
  "bpf-lb-maglev-table-size" "maglev.tableSize"
  "bpf-lb-sock" "socketLB.enabled"
  "bpf-policy-map-max" "bpf.policyMapMax"
  "clustermesh-staleness" "clustermesh.staleness"
  "cni-chaining-mode" "cni.chainingMode"
  "datapath-mode" "bpf.datapathMode"
  "default-lb-service-ipam" "defaultLBServiceIPAM"
  "disable-endpoint-crd" "disableEndpointCRD"
  "enable-bbr" "bandwidthManager.bbr"
  "enable-bbr-hostns-only" "bandwidthManager.bbrHostNamespaceOnly"
  "enable-bgp-control-plane" "bgpControlPlane.enabled"
  "enable-bpf-masquerade" "bpf.masquerade"
  "enable-ip-masq-agent" "ipMasqAgent.enabled"
  "enable-ipv4-big-tcp" "enableIPv4BIGTCP"
  "enable-ipv6-big-tcp" "enableIPv6BIGTCP"
  "enable-l2-announcements" "l2announcements.enabled"
  "enable-lb-ipam" "enableLBIPAM"
  "enable-policy" "policyEnforcementMode"
  "flannel-master-device" "flannel.masterDevice"
  "flow-store-max-age" "hubble.record.maxAge"
  "flow-store-max-bytes" "hubble.record.maxBytes"
  "groups-interval" "groups.interval"
  "history-max-age" "history.maxAge"
  "history-max-bytes" "history.maxBytes"
  "ipvlan-master-device" "ipvlan.masterDevice"
  "k8s-aws-secret" "archive.secretName"
  "k8s-client-burst" "k8sClientRateLimit.burst"
  "k8s-client-qps" "k8sClientRateLimit.qps"
  "k8s-jetstream-secret" "jetstream.secretName"
  "k8s-voter-label" "cluster.voterLabel"
  "kube-proxy-replacement-healthz-bind-address" "kubeProxyReplacementHealthzBindAddr"
  "manage-existing-containers" "manageExistingContainers"
  "open-host-firewall" "openHostFirewall"
  "sockops-enable" "sockops.enabled"
  "upgrade-finish" "upgrade.finish"
  "upgrade-finish-after" "upgrade.finishAfter"
  "voters" "cluster.voters"
)) }}
{{- include "varve.logFlags" . }}
{{- range $flag, $value := .Values.extraConfig }}{{ with $value }}
--{{ $flag }}={{ include "varve.text" . }}
{{- end }}{{ end }}
{{- end }}

{{- define "varve.proxyFlags" }}
dns-proxy
--dns-socket=/run/varve/proxy/dns.sock
--linger={{ sub .Values.dnsProxy.terminationGracePeriodSeconds 2 }}s
--dns-prometheus-serve-addr={{ if not (or .Values.prometheus.metricsService .Values.prometheus.serviceMonitor.enabled) }}127.0.0.1{{ end }}:{{ .Values.dnsProxy.healthPort }}
--cluster-name={{ .Values.cluster.name }}
{{- include "varve.changedFlags" (list . (dict
  "dns-log-max-bytes" "dnsProxy.logMaxBytes"
  "tofqdns-dns-reject-response-code" "dnsProxy.dnsRejectResponseCode"
  "tofqdns-enable-dns-compression" "dnsProxy.enableDnsCompression"
  "tofqdns-endpoint-max-ip-per-hostname" "dnsProxy.endpointMaxIpPerHostname"
  "tofqdns-endpoint-max-ip-total" "dnsProxy.endpointMaxIpTotal"
  "tofqdns-idle-connection-grace-period" "dnsProxy.idleConnectionGracePeriod"
  "tofqdns-min-ttl" "dnsProxy.minTtl"
  "tofqdns-proxy-port" "dnsProxy.proxyPort"
  "tofqdns-proxy-response-max-delay" "dnsProxy.proxyResponseMaxDelay"
)) }}
{{- include "varve.logFlags" . }}
{{- /* The agent takes these flags only for a proxy that it starts. A value may be an argument of its own. */}}
{{- $forProxy := false }}
{{- range .Values.extraArgs }}
{{- if hasPrefix "--" (toString .) }}{{ $forProxy = hasPrefix "--tofqdns-" . }}{{ end }}
{{- if $forProxy }}
{{ . }}
{{- end }}
{{- end }}
{{- end }}
