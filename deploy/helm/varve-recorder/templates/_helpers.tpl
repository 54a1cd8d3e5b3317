{{- /* authors.yaml is that of the chart varve, and calls these two. */}}
{{- define "varve.values" }}{{ end }}
{{- define "varve.metadata" }}
  labels: {app.kubernetes.io/name: varve-recorder, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}}
{{- end }}
