{{- template "varve.values" . }}
{{- if .Values.access.enabled }}
# Users forward a port to this pod, since a port-forward to an agent would open all of its node's loopback address.
# A StatefulSet gives the pod a name that a Role can have.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: varve-ui
  namespace: {{ .Values.namespaceOverride | default .Release.Namespace }}
  {{- include "varve.metadata" (list $) }}
spec:
  replicas: 1
  serviceName: varve-ui
  podManagementPolicy: Parallel # else a pod that does not start is never replaced
  selector:
    matchLabels: {k8s-app: varve-ui}
  template:
    metadata:
      {{- include "varve.metadata" (list $ (dict "labels" (dict "k8s-app" "varve-ui"))) | replace "\n" "\n    " }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 0 # so its deletion waits neither for a dead node, nor for an uninstalled CNI plugin
      {{- /* It needs an agent on its node, but must leave a node that is drained or dead. */}}
      {{- $placement := pick .Values "nodeSelector" "imagePullSecrets" }}
      {{- $_ := set $placement "affinity" (pick (.Values.affinity | default dict) "nodeAffinity") }}
      {{- $_ := set $placement "tolerations" (list (dict "key" "node-role.kubernetes.io/control-plane" "operator" "Exists")) }}
      {{- include "varve.pod" (dict "Values" $placement) | nindent 6 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
        seLinuxOptions: {type: spc_t, level: s0} # the usual type may not use a socket of the node
      containers:
      - name: relay
        {{- include "varve.image" . | nindent 8 }}
        args: [kubernetes, relay, "--listen=127.0.0.1:12000", --socket=/run/varve/login/login.sock]
        resources:
          requests: {cpu: 10m, memory: 32Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: login, mountPath: /run/varve/login, readOnly: true}
      volumes:
      - {name: login, hostPath: {path: /run/varve/login, type: DirectoryOrCreate}}
{{- end }}
