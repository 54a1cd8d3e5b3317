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
    A new installation of varve continues the history. To delete it instead, apply deploy/kubernetes/cleanup.yaml
    with --delete-state, and delete this ConfigMap and the Secret varve-cluster. An archive stays in any case.
{{- end }}
{{- if .Values.uninstall.cleanup }}
{{- /*
`helm template` prints hooks like other objects, so they may be applied while varve is installed. Then the DaemonSet
selects no node, and the Job ends without a change.
*/}}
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
- {apiGroups: ["", apps, rbac.authorization.k8s.io], resources: [serviceaccounts, daemonsets, clusterrolebindings], resourceNames: [varve], verbs: [get]}
- {apiGroups: [apps], resources: [daemonsets], resourceNames: [varve-cleanup], verbs: [patch]}
{{- if not .Values.disableEndpointCRD }}
- {apiGroups: [cilium.io], resources: [ciliumendpoints], verbs: [list, delete]}
{{- end }}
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
      {{- $nowhere := merge (dict "varve.net/cleanup" "never") (.Values.nodeSelector | default dict) }}{{/* until the Job removes it */}}
      {{- include "varve.pod" (dict "Values" (set (omit .Values "nodeSelector") "nodeSelector" $nowhere)) | nindent 6 }}
      {{- include "varve.podSecurityContext" . | nindent 6 }}
      initContainers: # it fails, and runs again, until agent and proxy have ended
      - name: cleanup
        {{- include "varve.image" . | nindent 8 }}
        args: [cleanup, --yes, --dns-socket=/run/varve/proxy/dns.sock, "--delete-state={{ $deletes }}"]
        terminationMessagePolicy: FallbackToLogsOnError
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
{{- $job := include "varve.uninstallJob" (list . $deletes) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: varve-uninstall-{{ sha256sum $job | trunc 8 }} # a Job cannot be changed
  namespace: {{ $namespace }}
  {{- template "varve.hook" (list $ 2) }}
spec:
  {{- $job }}
{{- end }}

{{- define "varve.uninstallJob" }}
  {{- $deletes := last . }}
  {{- with first . }}
  backoffLimit: 0
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 600
  template:
    spec:
      serviceAccountName: varve-uninstall
      hostNetwork: true # so it has the node's DNS
      restartPolicy: Never
      {{- include "varve.pod" . | nindent 6 }}
      containers:
      - name: finish
        {{- include "varve.image" . | nindent 8 }}
        args: [kubernetes, finish-uninstall, "--forget={{ $deletes }}"]
        securityContext:
          capabilities: {drop: [ALL]}
        {{- with include "varve.apiServer" . }}
        env:
        {{- nindent 8 . }}
        {{- end }}
  {{- end }}
{{- end }}
