{{- $hubble := .Values.hubble -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  {{- include "varve.metadata" (list $) }}
spec:
  replicas: 1
  serviceName: {{ .Release.Name }}
  selector:
    matchLabels: {app.kubernetes.io/name: varve-recorder, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: varve-recorder, app.kubernetes.io/instance: {{ .Release.Name | quote }}}
    spec:
      serviceAccountName: {{ .Release.Name }}
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson (merge (dict "kubernetes.io/os" "linux") .Values.nodeSelector) }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: recorder
        image: "{{ required "image.repository: give the image that `make image` has built" .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        command: [/varve, recorder, --state-dir=/var/lib/varve/recorder, --socket=/run/varve/varve.sock]
        args:
        - --prometheus-serve-addr=:9962
        - --k8s-record-users={{ .Values.history.recordUsers }}
        {{- if .Values.access.enabled }}
        - --login-address=127.0.0.1:12000
        {{- end }}
        {{- if (.Values.webhook).enabled }}
        - --webhook-address=:9443
        - --webhook-secret-dir=/etc/webhook
        {{- end }}
        {{- if (.Values.assertions).configMap }}
        - --assertions=/etc/assertions
        {{- end }}
        {{- with $hubble.address }}
        - {{ print "--hubble=" . | quote }}
        {{- end }}
        {{- with $hubble.serverName }}
        - {{ print "--hubble-server-name=" . | quote }}
        {{- end }}
        {{- if $hubble.secretName }}
        - --hubble-ca-file=/etc/hubble/ca.crt
        {{- end }}
        {{- if $hubble.clientCertificate }}
        {{- $_ := required "hubble.clientCertificate needs hubble.secretName" $hubble.secretName }}
        - --hubble-cert-file=/etc/hubble/tls.crt
        - --hubble-key-file=/etc/hubble/tls.key
        {{- end }}
        {{- if ($hubble.dropEvents).enabled }}
        {{- $_ := required "hubble.dropEvents.enabled needs hubble.address" $hubble.address }}
        - --hubble-drop-events
        {{- end }}
        {{- range .Values.extraArgs }}
        - {{ quote . }}
        {{- end }}
        envFrom:
        {{- range .Values.envFromSecrets }}
        - secretRef: {name: {{ quote . }}}
        {{- end }}
        ports:
        - {name: metrics, containerPort: 9962}
        livenessProbe:
          httpGet: {port: metrics, path: /livez}
          timeoutSeconds: 5
          failureThreshold: 6
        readinessProbe:
          httpGet: {port: metrics, path: /readyz}
          periodSeconds: 5
          timeoutSeconds: 5
        {{- $resources := deepCopy (.Values.resources | default dict) }}
        {{- if and $resources.requests (not (hasKey $resources.requests "memory")) }}
        {{- $_ := set $resources.requests "memory" (ternary "128Mi" "384Mi" (hasKey ($resources.limits | default dict) "memory")) }}
        {{- end }}
        resources: {{ toJson $resources }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: state, mountPath: /var/lib/varve}
        - {name: run, mountPath: /run/varve}
        - {name: tmp, mountPath: /tmp}
        {{- if $hubble.secretName }}
        - {name: hubble, mountPath: /etc/hubble, readOnly: true}
        {{- end }}
        {{- if (.Values.webhook).enabled }}
        - {name: webhook, mountPath: /etc/webhook, readOnly: true}
        {{- end }}
        {{- if (.Values.assertions).configMap }}
        - {name: assertions, mountPath: /etc/assertions, readOnly: true}
        {{- end }}
      volumes:
      {{- with (.Values.assertions).configMap }}
      - {name: assertions, configMap: {name: {{ quote . }}, optional: true}}
      {{- end }}
      {{- if (.Values.webhook).enabled }}
      - {name: webhook, secret: {secretName: {{ .Release.Name }}-webhook, defaultMode: 0440}}
      {{- end }}
      - {name: run, emptyDir: {}}
      - {name: tmp, emptyDir: {}}
      {{- with $hubble.secretName }}
      - {name: hubble, secret: {secretName: {{ quote . }}}}
      {{- end }}
  volumeClaimTemplates:
  - metadata: {name: state}
    spec:
      accessModes: [ReadWriteOnce]
      {{- with .Values.storage.className }}
      storageClassName: {{ quote . }}
      {{- end }}
      resources: {requests: {storage: {{ quote .Values.storage.size }}}}
