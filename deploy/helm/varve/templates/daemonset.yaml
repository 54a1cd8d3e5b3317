{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace -}}
{{- range .warnings }}
# Warning: {{ . }}
{{ end -}}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: varve
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $ (dict "labels" (dict "k8s-app" "varve") "annotations" .Values.annotations)) }}
spec:
  {{- with .Values.minReadySeconds }}
  minReadySeconds: {{ . }}
  {{- end }}
  selector:
    matchLabels:
      k8s-app: varve
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  template:
    metadata:
      {{- $labels := merge (dict "k8s-app" "varve") (.Values.podLabels | default dict) }}
      {{- $annotations := deepCopy (.Values.podAnnotations | default dict) }}
      {{- if and .Values.prometheus.enabled (not .Values.prometheus.serviceMonitor.enabled) }}
      {{- $_ := merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" (toString .Values.prometheus.port)) }}
      {{- end }}
      {{- if .Values.bgpControlPlane.enabled }}{{/* EKS would give it the agent's cloud credentials */}}
      {{- $_ := merge $annotations (dict "eks.amazonaws.com/skip-containers" "bgp") }}
      {{- end }}
      {{- include "varve.metadata" (list $ (dict "labels" $labels "annotations" $annotations)) | replace "\n" "\n    " }}
    spec:
      serviceAccountName: varve
      automountServiceAccountToken: false # only the agent gets one
      priorityClassName: {{ .Values.priorityClassName }}
      hostNetwork: true
      dnsPolicy: {{ include "varve.dnsPolicy" . }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- include "varve.pod" . | nindent 6 }}
      {{- include "varve.podSecurityContext" . | nindent 6 }}
      initContainers:
      {{- if .Values.bpf.autoMount.enabled }}
      - name: mount-bpffs
        {{- include "varve.image" . | nindent 8 }}
        args: [kubernetes, mount-bpffs]
        {{- with .Values.initResources }}
        resources:
          {{- toYaml . | nindent 10 }}
        {{- end }}
        securityContext:
          privileged: true # or else the mount does not reach the host
        volumeMounts:
        - name: bpf
          mountPath: /sys/fs/bpf
          mountPropagation: Bidirectional
      {{- end }}
      {{- with .Values.extraInitContainers }}{{ toYaml . | nindent 6 }}{{ end }}
      containers:
      - name: agent
        {{- include "varve.image" . | nindent 8 }}
        args:
        {{- include "varve.agentArgs" . | nindent 8 }}
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        {{- with include "varve.apiServer" . }}{{ nindent 8 . }}{{ end }}
        {{- if .Values.hubble.ui.enabled }}
        - name: HOST_IP
          valueFrom:
            fieldRef:
              fieldPath: status.hostIP
        {{- end }}
        {{- with .Values.extraEnv }}{{ toYaml . | nindent 8 }}{{ end }}
        startupProbe:
          httpGet: {host: 127.0.0.1, port: {{ .Values.prometheus.port }}, path: /livez}
          periodSeconds: {{ .Values.startupProbe.periodSeconds }}
          failureThreshold: {{ .Values.startupProbe.failureThreshold }}
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: {{ .Values.prometheus.port }}, path: /livez}
          periodSeconds: {{ .Values.livenessProbe.periodSeconds }}
          timeoutSeconds: 5
          failureThreshold: {{ .Values.livenessProbe.failureThreshold }}
        readinessProbe:
          httpGet: {host: 127.0.0.1, port: {{ .Values.prometheus.port }}, path: /readyz}
          periodSeconds: {{ .Values.readinessProbe.periodSeconds }}
          timeoutSeconds: 5
          failureThreshold: {{ .Values.readinessProbe.failureThreshold }}
        resources:
          {{- $resources := deepCopy (.Values.resources | default dict) }}
          {{- if and $resources.requests (not (hasKey $resources.requests "memory")) }}
          {{- $maps := ternary 0 (int .Values.bpf.memoryRequestMiB) (hasKey ($resources.limits | default dict) "memory") }}
          {{- $_ := set $resources.requests "memory" (printf "%dMi" (add 256 $maps)) }}
          {{- end }}
          {{- toYaml $resources | nindent 10 }}
        securityContext:
          capabilities:
            drop: [ALL]
            add: [NET_ADMIN, NET_RAW, SYS_ADMIN, NET_BIND_SERVICE, CHOWN, DAC_OVERRIDE, FOWNER]
        volumeMounts:
        {{- include "varve.agentMounts" . | trim | nindent 8 }}
      {{- if .Values.bgpControlPlane.enabled }}
      # A separate container, so that routers keep their sessions while the agent restarts.
      - name: bgp
        {{- include "varve.image" . | nindent 8 }}
        command: [/varve-bgp, -pod]
        resources:
          {{- toYaml .Values.bgpControlPlane.resources | nindent 10 }}
        securityContext:
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add: [NET_RAW, NET_BIND_SERVICE]
        volumeMounts:
        - name: bgp-run
          mountPath: /run/varve/bgp
      {{- end }}
      {{- with .Values.extraContainers }}{{ toYaml . | nindent 6 }}{{ end }}
      volumes:
      {{- include "varve.volumes" . | trim | nindent 6 }}
