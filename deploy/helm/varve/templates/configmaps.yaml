{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace -}}
# varve lists here the objects that do not do what they say.
apiVersion: v1
kind: ConfigMap
metadata:
  name: varve-findings
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
{{- with .Values.ipMasqAgent.config }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: varve-ip-masq-agent
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
data:
  config: {{ toJson . | quote }}
{{- end }}
{{- with .Values.groups.machines }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: varve-groups
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
data:
  groups.yaml: {{ toJson . | quote }}
{{- end }}
