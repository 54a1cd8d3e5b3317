{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $ (dict "annotations" .Values.serviceAccounts.cilium.annotations)) }}
---
# The ValidatingAdmissionPolicy varve-voters leaves most writes of these roles to the nodes that may vote.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve
  {{- include "varve.metadata" (list $) }}
rules:
- apiGroups: [""]
  resources: [pods, namespaces, nodes, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [apps]
  resources: [deployments, statefulsets] # suggestions must know the workloads that have no pod now
  verbs: [list]
- apiGroups: [batch]
  resources: [cronjobs]
  verbs: [list]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports, serviceimports]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports/status, serviceimports/status]
  verbs: [patch]
{{- if or .Values.clustermesh.secretName .Values.clustermesh.mcsapi.enabled }}
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceimports] # for services that other clusters export
  verbs: [create, patch, delete]
- apiGroups: ["", discovery.k8s.io]
  resources: [services, endpointslices] # for services with backends in several clusters
  verbs: [create, patch, delete]
{{- end }}
{{- if not .Values.disableEndpointCRD }}
- apiGroups: [cilium.io]
  resources: [ciliumendpoints] # see the ValidatingAdmissionPolicy
  verbs: [list, watch, create, patch, delete]
{{- end }}
{{- if .Values.history.recordUsers }}
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingadmissionpolicies, mutatingadmissionpolicybindings]
  resourceNames: [varve-authors]
  verbs: [list, watch]
{{- end }}
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs] # for the IP families, if Nodes have no podCIDRs
  resourceNames: [kubernetes]
  verbs: [get]
- apiGroups: [policy.networking.k8s.io]
  resources: [clusternetworkpolicies, adminnetworkpolicies, baselineadminnetworkpolicies]
  verbs: [get, list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [clusternetworkpolicies/status, adminnetworkpolicies/status, baselineadminnetworkpolicies/status]
  verbs: [patch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies, ciliumcidrgroups]
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies/status, ciliumclusterwidenetworkpolicies/status, ciliumcidrgroups/status]
  verbs: [patch]
- apiGroups: [cilium.io]
  resources:
  - ciliumloadbalancerippools
  - ciliuml2announcementpolicies
  - ciliumbgpclusterconfigs
  - ciliumbgppeerconfigs
  - ciliumbgpadvertisements
  - ciliumbgpnodeconfigoverrides
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources:
  - ciliumloadbalancerippools/status
  - ciliuml2announcementpolicies/status
  - ciliumbgpclusterconfigs/status
  - ciliumbgppeerconfigs/status
  - ciliumbgpadvertisements/status
  - ciliumbgpnodeconfigoverrides/status
  verbs: [patch]
- apiGroups: [""]
  resources: [services/status] # for addresses from pools; also to take them back when pools are switched off
  verbs: [patch]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [get, create]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions] # only their schemas; see the ValidatingAdmissionPolicy
  resourceNames: [ciliumnetworkpolicies.cilium.io, ciliumclusterwidenetworkpolicies.cilium.io, ciliumcidrgroups.cilium.io,
    ciliumloadbalancerippools.cilium.io, ciliuml2announcementpolicies.cilium.io, ciliumbgpclusterconfigs.cilium.io,
    ciliumbgppeerconfigs.cilium.io, ciliumbgpadvertisements.cilium.io, ciliumbgpnodeconfigoverrides.cilium.io]
  verbs: [update]
- apiGroups: [""]
  resources: [nodes, nodes/status] # only its own; see the ValidatingAdmissionPolicy
  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create{{ if .Values.hubble.dropEvents.enabled }}, patch{{ end }}]
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# Kinds that varve does not serve. It lists them to warn of each object.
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
  resources: [security-groups]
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
  - ciliumbgppeeringpolicies
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: varve
  {{- include "varve.metadata" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: varve
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ $namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
rules:
- apiGroups: [""]
  resources: [serviceaccounts]
  resourceNames: [varve-voter]
  verbs: [get, patch]
{{- if or .Values.archive.secretName .Values.jetstream.secretName }}
- apiGroups: [""]
  resources: [serviceaccounts/token]
  resourceNames: [varve-voter]
  verbs: [create]
{{- end }}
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
  resourceNames: [varve-follower, varve-warner]
  verbs: [get, update]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ $namespace }}
{{- $granted := dict }}
{{- range .Values.policySecrets }}
{{- $_ := set $granted (dir .) (append (get $granted (dir .) | default list) (base .)) }}
{{- end }}
{{- range $in, $names := $granted }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve-policy-secrets
  namespace: {{ $in | quote }}
  {{- include "varve.metadata" (list $) }}
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: {{ toJson $names }}
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve-policy-secrets
  namespace: {{ $in | quote }}
  {{- include "varve.metadata" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve-policy-secrets
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ $namespace }}
{{- end }}
{{- if .Values.bgpControlPlane.enabled }}
{{- $secrets := .Values.bgpControlPlane.secretsNamespace }}
{{- if or $secrets.create (eq $secrets.name "varve-bgp") }}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $secrets.name | quote }}
  {{- include "varve.metadata" (list $ (dict "annotations" (dict "helm.sh/resource-policy" "keep"))) }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve-bgp-secrets
  namespace: {{ $secrets.name | quote }}
  {{- include "varve.metadata" (list $) }}
rules:
- apiGroups: [""]
  resources: [secrets]
  {{- with $secrets.secrets }}
  resourceNames: {{ toJson . }}
  {{- end }}
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve-bgp-secrets
  namespace: {{ $secrets.name | quote }}
  {{- include "varve.metadata" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve-bgp-secrets
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ $namespace }}
{{- end }}
{{- if .Values.operator.unmanagedPodWatcher.restart }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve-dns-restart
  namespace: kube-system
  {{- include "varve.metadata" (list $) }}
rules:
- apiGroups: [""]
  resources: [pods] # only those of the cluster's DNS; see the ValidatingAdmissionPolicy
  verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve-dns-restart
  namespace: kube-system
  {{- include "varve.metadata" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve-dns-restart
subjects:
- kind: ServiceAccount
  name: varve
  namespace: {{ $namespace }}
{{- end }}
