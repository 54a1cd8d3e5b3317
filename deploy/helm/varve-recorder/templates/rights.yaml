apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}
  namespace: {{ .Release.Namespace }}
  {{- include "varve.metadata" (list $ (dict "annotations" (.Values.serviceAccount | default dict).annotations)) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ .Release.Namespace }}:{{ .Release.Name }}
  {{- include "varve.metadata" (list $) }}
rules:
- {verbs: [get, list, watch], apiGroups: [""], resources: [namespaces, nodes, pods, services]}
- {verbs: [list, watch], apiGroups: [discovery.k8s.io], resources: [endpointslices]}
- {verbs: [list, watch], apiGroups: [networking.k8s.io], resources: [networkpolicies]}
- {verbs: [list, watch], apiGroups: [cilium.io], resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies, ciliumcidrgroups]}
- {verbs: [list, watch], apiGroups: [policy.networking.k8s.io], resources: [clusternetworkpolicies, adminnetworkpolicies, baselineadminnetworkpolicies]}
# Suggestions must know the workloads that have no pod now.
- {verbs: [list], apiGroups: [apps, batch], resources: [deployments, statefulsets, cronjobs]}
# These show which CNI runs, and with which settings.
- {verbs: [list], apiGroups: [apps], resources: [daemonsets]}
- {verbs: [list], apiGroups: [""], resources: [configmaps], resourceNames: [cilium-config, cilium-config-emergency-override, kube-proxy]}
- {verbs: [list], apiGroups: [cilium.io], resources: [ciliumnodeconfigs]}
- {verbs: [list, watch], apiGroups: [cilium.io], resources: [ciliumnodes, ciliumlocalredirectpolicies]}
# Verdicts are undecided where a policy of another CNI may apply.
- {verbs: [list, watch], apiGroups: [crd.projectcalico.org, projectcalico.org], resources: [networkpolicies, globalnetworkpolicies, hostendpoints]}
- {verbs: [list, watch], apiGroups: [crd.antrea.io], resources: [networkpolicies, clusternetworkpolicies]}
- {verbs: [list, watch], apiGroups: [k8s.ovn.org], resources: [egressfirewalls, userdefinednetworks, clusteruserdefinednetworks]}
- {verbs: [list, watch], apiGroups: [network.openshift.io], resources: [egressnetworkpolicies]}
- {verbs: [list, watch], apiGroups: [kubeovn.io], resources: [security-groups]}
- {verbs: [list, watch], apiGroups: [networking.gke.io], resources: [fqdnnetworkpolicies]}
- {verbs: [list, watch], apiGroups: [networking.k8s.aws], resources: [applicationnetworkpolicies, clusternetworkpolicies]}
- {verbs: [list, watch], apiGroups: [vpcresources.k8s.aws], resources: [securitygrouppolicies]}
{{- if (.Values.hubble.dropEvents).enabled }}
- {verbs: [create, patch], apiGroups: [""], resources: [events]}
{{- end }}
{{- if .Values.history.recordUsers }}
- verbs: [list, watch]
  apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingadmissionpolicies, mutatingadmissionpolicybindings]
  resourceNames: [varve-authors]
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ .Release.Namespace }}:{{ .Release.Name }}
  {{- include "varve.metadata" (list $) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "{{ .Release.Namespace }}:{{ .Release.Name }}"}
subjects:
- {kind: ServiceAccount, name: {{ .Release.Name }}, namespace: {{ .Release.Namespace }}}
