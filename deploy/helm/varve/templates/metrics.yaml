{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace }}
{{- $monitor := .Values.prometheus.serviceMonitor }}
{{- $ports := dict "agent" .Values.prometheus.port }}
{{- if .Values.l7Proxy }}{{ $_ := set $ports "dns-proxy" .Values.dnsProxy.healthPort }}{{ end }}
{{- if or .Values.prometheus.metricsService $monitor.enabled }}
# The name of the Service becomes that of Prometheus' job, in which the alert rules look for "varve".
apiVersion: v1
kind: Service
metadata:
  name: varve-metrics
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $ (dict "labels" (dict "k8s-app" "varve"))) }}
spec:
  clusterIP: None
  selector:
    k8s-app: varve
  ports:
  {{- range $name, $port := $ports }}
  - {name: {{ $name }}, port: {{ $port }}}
  {{- end }}
{{- end }}
{{- if $monitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: varve
  namespace: {{ $monitor.namespace | default $namespace }}
  {{- include "varve.metadata" (list $ $monitor) }}
spec:
  selector:
    matchLabels:
      k8s-app: varve
  namespaceSelector:
    matchNames: [{{ quote $namespace }}]
  endpoints:
  {{- range $name, $port := $ports }}
  - port: {{ $name }}
    {{- range $key, $value := pick $monitor "interval" "scrapeTimeout" "relabelings" "metricRelabelings" }}{{ with $value }}
    {{- dict $key . | toYaml | nindent 4 }}
    {{- end }}{{ end }}
  {{- end }}
{{- end }}
