apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve
rules:
- apiGroups: [""]
  resources: [pods, namespaces, nodes, services]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [pods] # to restart pods of the cluster's DNS that another network has connected
  verbs: [delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports, serviceimports]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports/status, serviceimports/status]
  verbs: [patch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceimports] # for services that other clusters export
  verbs: [create, patch, delete]
- apiGroups: ["", discovery.k8s.io]
  resources: [services, endpointslices] # for services with backends in several clusters
  verbs: [create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies, ciliumcidrgroups]
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies/status, ciliumclusterwidenetworkpolicies/status, ciliumcidrgroups/status]
  verbs: [patch]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [get, create]
- apiGroups: [""]
  resources: [nodes, nodes/status] # to remove the taint and set the condition when the network works
  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# Kinds that varve does not serve. It lists them to warn of each object.
- apiGroups: [policy.networking.k8s.io]
  resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
  verbs: [list]
- apiGroups: [crd.projectcalico.org]
  resources: [networkpolicies, globalnetworkpolicies, hostendpoints, ippools, bgppeers, bgpconfigurations]
  verbs: [list]
- apiGroups: [projectcalico.org]
  resources: [networkpolicies, globalnetworkpolicies]
  verbs: [list]
- apiGroups: [crd.antrea.io]
  resources: [networkpolicies, clusternetworkpolicies, egresses, externalippools, bgppolicies]
  verbs: [list]
- apiGroups: [k8s.ovn.org]
  resources: [egressfirewalls, egressips]
  verbs: [list]
- apiGroups: [kubeovn.io]
  resources: [securitygroups]
  verbs: [list]
- apiGroups: [networking.gke.io]
  resources: [fqdnnetworkpolicies]
  verbs: [list]
- apiGroups: [networking.k8s.aws]
  resources: [applicationnetworkpolicies, clusternetworkpolicies]
  verbs: [list]
- apiGroups: [vpcresources.k8s.aws]
  resources: [securitygrouppolicies]
  verbs: [list]
- apiGroups: [cilium.io]
  resources:
  - ciliumegressgatewaypolicies
  - ciliumlocalredirectpolicies
  - ciliumenvoyconfigs
  - ciliumclusterwideenvoyconfigs
  - ciliumpodippools
  - ciliumloadbalancerippools
  - ciliuml2announcementpolicies
  - ciliumbgppeeringpolicies
  - ciliumbgpclusterconfigs
  - ciliumbgppeerconfigs
  - ciliumbgpadvertisements
  - ciliumbgpnodeconfigoverrides
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: varve
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: varve
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve
  namespace: {{ .Release.Namespace }}
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [varve-findings]
  verbs: [get, patch]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [varve-cluster]
  verbs: [get, patch]
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve
  namespace: {{ .Release.Namespace }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ .Release.Namespace }}
---
# varve lists here the objects that do not do what they say.
apiVersion: v1
kind: ConfigMap
metadata:
  name: varve-findings
  namespace: {{ .Release.Namespace }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: varve
  namespace: {{ .Release.Namespace }}
  labels:
    k8s-app: varve
spec:
  selector:
    matchLabels:
      k8s-app: varve
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  template:
    metadata:
      labels:
        k8s-app: varve
    spec:
      serviceAccountName: varve
      priorityClassName: system-node-critical
      hostNetwork: true
      {{- if hasPrefix "s3:" .Values.archive.url }}
      dnsPolicy: Default # the first node reads the archive before the cluster's DNS can run
      {{- else }}
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      terminationGracePeriodSeconds: 15
      tolerations:
        {{- toYaml .Values.tolerations | nindent 8 }}
      nodeSelector:
        {{- toYaml .Values.nodeSelector | nindent 8 }}
      containers:
      - name: agent
        image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args:
        - agent
        - --kubernetes
        - --dns-proxy=external
        - --cluster-name={{ .Values.cluster.name }}
        - --ipam={{ .Values.ipam.mode }}
        {{- if eq .Values.ipam.mode "cluster-pool" }}
        - --cluster-pool-ipv4-cidr={{ index .Values.ipam.operator.clusterPoolIPv4PodCIDRList 0 }}
        - --cluster-pool-ipv4-mask-size={{ .Values.ipam.operator.clusterPoolIPv4MaskSize }}
        - --cluster-pool-ipv6-cidr={{ index .Values.ipam.operator.clusterPoolIPv6PodCIDRList 0 }}
        - --cluster-pool-ipv6-mask-size={{ .Values.ipam.operator.clusterPoolIPv6MaskSize }}
        {{- end }}
        - --enable-ipv4={{ .Values.ipv4.enabled }}
        {{- if not .Values.ipv6.enabled }}
        - --enable-ipv6=false
        {{- end }}
        - --enable-ipv4-masquerade={{ .Values.enableIPv4Masquerade }}
        - --enable-ipv6-masquerade={{ .Values.enableIPv6Masquerade }}
        {{- if .Values.ipv4NativeRoutingCIDR }}
        - --ipv4-native-routing-cidr={{ .Values.ipv4NativeRoutingCIDR }}
        {{- end }}
        {{- if .Values.ipv6NativeRoutingCIDR }}
        - --ipv6-native-routing-cidr={{ .Values.ipv6NativeRoutingCIDR }}
        {{- end }}
        {{- if .Values.MTU }}
        - --mtu={{ .Values.MTU }}
        {{- end }}
        - --cni={{ .Values.cni.install }}
        - --cni-exclusive={{ .Values.cni.exclusive }}
        - --cni-version={{ .Values.cni.version }}
        - --kube-proxy-replacement={{ .Values.kubeProxyReplacement }}
        - --bpf-lb-sock-hostns-only={{ .Values.socketLB.hostNamespaceOnly }}
        - --cgroup-root=/host/cgroup
        {{- range .Values.devices }}
        - --devices={{ . }}
        {{- end }}
        {{- if ne (print .Values.tunnelPort) "8472" }}{{/* the agent's default depends on --cni-chaining-mode */}}
        - --tunnel-port={{ .Values.tunnelPort }}
        {{- end }}
        {{- if .Values.policyCIDRMatchMode }}
        - --policy-cidr-match-mode={{ .Values.policyCIDRMatchMode }}
        {{- end }}
        {{- if .Values.encryption.enabled }}
        - --enable-ipsec
        - --ipsec-key-file=/etc/ipsec/{{ .Values.encryption.ipsec.keyFile }}
        - --encrypt-node={{ .Values.encryption.nodeEncryption }}
        - --enable-encryption-strict-mode={{ .Values.encryption.strictMode.enabled }}
        {{- end }}
        {{- if .Values.clustermesh.secretName }}
        - --clustermesh-config=/etc/clustermesh
        {{- end }}
        {{- if .Values.clustermesh.dns }}
        - --clusterset-dns={{ .Values.clustermesh.dns }}
        {{- end }}
        {{- if .Values.archive.url }}
        - --archive={{ .Values.archive.url }}
        {{- end }}
        - --policy-audit-mode={{ .Values.policyAuditMode }}
        - --prometheus-serve-addr={{ if not .Values.prometheus.enabled }}127.0.0.1{{ end }}:{{ .Values.prometheus.port }}
        {{- range $name, $entries := .Values.bpf.mapMax }}
        - --bpf-map-max={{ $name }}={{ $entries }}
        {{- end }}
        {{- range .Values.extraArgs }}
        - {{ . }}
        {{- end }}
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        {{- if .Values.k8sServiceHost }}
        - name: KUBERNETES_SERVICE_HOST
          value: "{{ .Values.k8sServiceHost }}"
        - name: KUBERNETES_SERVICE_PORT
          value: "{{ .Values.k8sServicePort }}"
        {{- end }}
        {{- if .Values.archive.secretName }}
        envFrom:
        - secretRef:
            name: {{ .Values.archive.secretName }}
        {{- end }}
        readinessProbe:
          httpGet:
            host: 127.0.0.1
            port: {{ .Values.prometheus.port }}
            path: /healthz
          periodSeconds: 5
        resources:
          {{- toYaml .Values.resources | nindent 10 }}
        securityContext:
          privileged: true
        volumeMounts: &mounts
        - name: state
          mountPath: /var/lib/varve
        - name: run
          mountPath: /run/varve
        - name: bpf
          mountPath: /sys/fs/bpf
          mountPropagation: Bidirectional
        - name: cgroup # cgroup of all processes, for services
          mountPath: /host/cgroup
        - name: netns
          mountPath: /var/run/netns # the path that container runtimes use
          mountPropagation: HostToContainer
        - name: xtables-lock
          mountPath: /run/xtables.lock
        - name: cni-conf
          mountPath: /etc/cni/net.d
        - name: cni-bin
          mountPath: /opt/cni/bin
        - name: token
          mountPath: /var/run/secrets/varve.net
        {{- if .Values.encryption.enabled }}
        - name: ipsec
          mountPath: /etc/ipsec
          readOnly: true
        {{- end }}
        {{- if hasPrefix "/" .Values.archive.url }}
        - name: archive
          mountPath: {{ .Values.archive.url }}
        {{- end }}
        {{- if .Values.clustermesh.secretName }}
        - name: clustermesh
          mountPath: /etc/clustermesh
          readOnly: true
        {{- end }}
      # A separate container, so that DNS works while the agent restarts.
      - name: dns-proxy
        image: "{{ .Values.image.repository }}:{{ .Values.image.tag }}"
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        args:
        - dns-proxy
        - --cluster-name={{ .Values.cluster.name }}
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        resources:
          {{- toYaml .Values.dnsProxy.resources | nindent 10 }}
        securityContext:
          privileged: true
        volumeMounts: *mounts
      volumes:
      - name: state
        hostPath:
          path: /var/lib/varve
          type: DirectoryOrCreate
      - name: run
        hostPath:
          path: /run/varve
          type: DirectoryOrCreate
      - name: bpf
        hostPath:
          path: /sys/fs/bpf
          type: Directory
      - name: cgroup
        hostPath:
          path: /sys/fs/cgroup
          type: Directory
      - name: netns
        hostPath:
          path: /run/netns
          type: DirectoryOrCreate
      - name: xtables-lock
        hostPath:
          path: /run/xtables.lock
          type: FileOrCreate
      - name: cni-conf
        hostPath:
          path: {{ .Values.cni.confPath }}
          type: DirectoryOrCreate
      - name: cni-bin
        hostPath:
          path: {{ .Values.cni.binPath }}
          type: DirectoryOrCreate
      {{- if .Values.encryption.enabled }}
      - name: ipsec
        secret:
          secretName: {{ .Values.encryption.ipsec.secretName }}
          defaultMode: 0400
      {{- end }}
      {{- if .Values.clustermesh.secretName }}
      - name: clustermesh
        secret:
          secretName: {{ .Values.clustermesh.secretName }}
          optional: true # the Secret may be created later
      {{- end }}
      {{- if hasPrefix "/" .Values.archive.url }}
      - name: archive
        {{- if .Values.archive.claimName }}
        persistentVolumeClaim:
          claimName: {{ .Values.archive.claimName }}
        {{- else }}
        hostPath:
          path: {{ .Values.archive.url }}
          type: Directory
        {{- end }}
      {{- end }}
      - name: token
        projected:
          sources:
          - serviceAccountToken:
              path: token
              audience: varve.net
              expirationSeconds: 3600
