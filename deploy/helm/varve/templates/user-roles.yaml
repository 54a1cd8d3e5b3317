{{- template "varve.values" . }}
{{- if .Values.rbac.aggregateToUserRoles }}
# Kubernetes adds these rules to its role view, and so to edit and admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve-view-policies
  {{- include "varve.metadata" (list $ (dict "labels" (dict "rbac.authorization.k8s.io/aggregate-to-view" "true"))) }}
rules:
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve-admin-policies
  {{- include "varve.metadata" (list $ (dict "labels" (dict "rbac.authorization.k8s.io/aggregate-to-admin" "true"))) }}
rules:
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies]
  verbs: [create, update, patch, delete, deletecollection]
{{- end }}
