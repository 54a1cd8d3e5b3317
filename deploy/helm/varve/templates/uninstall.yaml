{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace }}
{{- define "varve.hook" }}
{{- $annotations := dict "helm.sh/hook" "post-delete" "helm.sh/hook-weight" (toString (last .)) "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- include "varve.metadata" (list (first .) (dict "annotations" $annotations)) }}
{{- end }}
{{- $deletes := and .Values.uninstall.cleanup .Values.uninstall.deleteHistory }}
{{- if not $deletes }}
# `helm uninstall` prints the names of the objects that it keeps, and nothing else.
apiVersion: v1
kind: ConfigMap
metadata:
  name: varve-history-stays-in-var-lib-varve-on-the-nodes
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $ (dict "annotations" (dict "helm.sh/resource-policy" "keep"))) }}
data:
  README: |
    A new installation of varve continues the history. To delete it instead, apply deploy/kubernetes/cleanup.yaml,
    and delete this ConfigMap and the Secret varve-cluster. An archive stays in any case.
{{- end }}
{{- if .Values.uninstall.cleanup }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve-uninstall
  namespace: {{ $namespace }}
  {{- template "varve.hook" (list $ 0) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve-uninstall
  {{- template "varve.hook" (list $ 0) }}
rules:
- {apiGroups: [""], resources: [nodes], verbs: [list, patch]}
- {apiGroups: [""], resources: [nodes/status], verbs: [patch]}
- {apiGroups: [""], resources: [pods], verbs: [list]}
- {apiGroups: [""], resources: [secrets], resourceNames: [varve-cluster], verbs: [delete]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [varve-follower, varve-warner], verbs: [delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: varve-uninstall
  {{- template "varve.hook" (list $ 0) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: varve-uninstall}
subjects:
- {kind: ServiceAccount, name: varve-uninstall, namespace: {{ $namespace }}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: varve-cleanup
  namespace: {{ $namespace }}
  {{- template "varve.hook" (list $ 1) }}
spec:
  selector:
    matchLabels: {k8s-app: varve-cleanup}
  template:
    metadata:
      labels: {k8s-app: varve-cleanup}
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      priorityClassName: {{ .Values.priorityClassName }}
      terminationGracePeriodSeconds: 5
      {{- include "varve.pod" . | nindent 6 }}
      {{- include "varve.podSecurityContext" . | nindent 6 }}
      initContainers: # it fails, and runs again, until the agent has ended
      - name: cleanup
        {{- include "varve.image" . | nindent 8 }}
        args: [cleanup, --yes, --dns-socket=/run/varve/proxy/dns.sock, "--delete-state={{ $deletes }}"]
        securityContext: &capabilities
          capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW, SYS_ADMIN, DAC_OVERRIDE]}
        volumeMounts:
        - {name: lib, mountPath: /var/lib}
        - {name: run, mountPath: /run}
        - {name: bpf, mountPath: /sys/fs/bpf}
        - {name: sysctls, mountPath: /host/proc/sys/net}
        - {name: cni-conf, mountPath: /etc/cni/net.d}
        - {name: cni-bin, mountPath: /opt/cni/bin}
      containers:
      - name: wait
        {{- include "varve.image" . | nindent 8 }}
        args: [cleanup, --dry-run, --stay]
        securityContext: *capabilities
      volumes:
      - {name: lib, hostPath: {path: /var/lib}}
      - {name: run, hostPath: {path: /run}}
      - {name: bpf, hostPath: {path: "{{ .Values.bpf.root }}"}}
      - {name: sysctls, hostPath: {path: /proc/sys/net}}
      - {name: cni-conf, hostPath: {path: "{{ .Values.cni.confPath }}"}}
      - {name: cni-bin, hostPath: {path: "{{ .Values.cni.binPath }}"}}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: varve-uninstall
  namespace: {{ $namespace }}
  {{- template "varve.hook" (list $ 2) }}
spec:
  backoffLimit: 0
  template:
    spec:
      serviceAccountName: varve-uninstall
      hostNetwork: true
      restartPolicy: Never
      {{- include "varve.pod" . | nindent 6 }}
      containers:
      - name: finish
        {{- include "varve.image" . | nindent 8 }}
        args: [kubernetes, finish-uninstall, "--forget={{ $deletes }}"]
        securityContext:
          capabilities: {drop: [ALL]}
        {{- if .Values.k8sServiceHost }}
        env:
        - {name: KUBERNETES_SERVICE_HOST, value: "{{ .Values.k8sServiceHost }}"}
        - {name: KUBERNETES_SERVICE_PORT, value: "{{ .Values.k8sServicePort }}"}
        {{- end }}
{{- end }}
