{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace }}
{{- $label := .Values.cluster.voterLabel }}
{{- /* In CEL, whether a Node has cluster.voterLabel. The argument is (list LABEL NODE). */}}
{{- define "varve.hasVoterLabel" }}
{{- $parts := splitList "=" (first .) }}
{{- last . }}.metadata.?labels[?'{{ first $parts }}']{{ if rest $parts }} == optional.of('{{ last $parts }}'){{ else }}.hasValue(){{ end }}
{{- end -}}
# No pod has this account. Voters list the nodes that may vote in its annotation varve.net/may-vote, and only these
# get its tokens. Until a voter has done that, all nodes count as listed, as agents of older releases need.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve-voter
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
{{- with list .Values.archive.secretName .Values.jetstream.secretName | compact }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve-voter
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: {{ toJson . }}
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve-voter
  namespace: {{ $namespace }}
  {{- include "varve.metadata" (list $) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve-voter
subjects:
- kind: ServiceAccount
  name: varve-voter
  namespace: {{ $namespace }}
{{- end }}
---
# What only the listed nodes may do.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: varve-voters
  {{- include "varve.metadata" (list $) }}
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: v1, kind: ServiceAccount}
  matchConstraints:
    resourceRules:
    - apiGroups: ["", coordination.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [secrets, configmaps, leases, serviceaccounts/token]
      resourceNames: [varve-cluster, varve-findings, varve-follower, varve-voter]
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [DELETE]
      resources: [pods]
    - apiGroups: ["", apiextensions.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE]
      resources: [events, customresourcedefinitions]
    - apiGroups: [apiextensions.k8s.io]
      apiVersions: ["*"]
      operations: [UPDATE]
      resources: [customresourcedefinitions]
    {{- if .Values.hubble.dropEvents.enabled }}
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [UPDATE]
      resources: [events]
    {{- end }}
    - apiGroups: ["", discovery.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [services/status{{ if or .Values.clustermesh.secretName .Values.clustermesh.mcsapi.enabled }}, services, endpointslices{{ end }}]
    - apiGroups: [cilium.io, policy.networking.k8s.io, multicluster.x-k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: ["*/*"]
  matchConditions:
  - name: varve
    expression: request.userInfo.username == 'system:serviceaccount:{{ $namespace }}:varve'
  variables:
  - name: node
    expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
  - name: listed
    expression: params.metadata.?annotations[?'varve.net/may-vote'].orValue('*')
  - name: warns # that a policy waits for the log. Workers do that when the voters are down
    expression: >-
      request.resource.resource == 'events' && dyn(object).?reason.orValue('') == 'Waiting' &&
      dyn(object).involvedObject.?apiVersion.orValue('').split('/')[0] in ['networking.k8s.io', 'policy.networking.k8s.io', 'cilium.io']
  validations:
  - message: only a node that may vote can do this; see the Helm value cluster.voterLabel
    reason: Forbidden
    expression: variables.node != '' && (variables.listed == '*' || variables.node in variables.listed.split(' ') || variables.warns)
  {{- if .Values.hubble.dropEvents.enabled }}
  - message: varve may change only events of dropped packets, and not their reason
    reason: Forbidden
    expression: >-
      request.resource.resource != 'events' || request.operation != 'UPDATE' ||
      [dyn(object), dyn(oldObject)].all(e, e.?reason.orValue('') == 'PacketDrop')
  {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: varve-voters
  {{- include "varve.metadata" (list $) }}
spec:
  policyName: varve-voters
  paramRef:
    name: varve-voter
    namespace: {{ $namespace }}
    parameterNotFoundAction: Allow # Deny would refuse the requests of all other users, too
  validationActions: [Deny]
---
# Who may change the list. The API server evaluates this once for each Node, and each must agree.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: varve-voter-list
  {{- include "varve.metadata" (list $) }}
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: v1, kind: Node}
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: [UPDATE]
      resources: [serviceaccounts]
      resourceNames: [varve-voter]
  matchConditions:
  - name: varve
    expression: request.userInfo.username == 'system:serviceaccount:{{ $namespace }}:varve'
  variables:
  - name: node
    expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('')
  - name: old
    expression: oldObject.metadata.?annotations[?'varve.net/may-vote'].orValue('*').split(' ')
  - name: new
    expression: object.metadata.?annotations[?'varve.net/may-vote'].orValue('*').split(' ')
  - name: selected
    expression: >-
      params.metadata.?labels[?'node-role.kubernetes.io/control-plane'].hasValue()
      {{- if $label }} || {{ include "varve.hasVoterLabel" (list $label "params") }}{{ end }}
  - name: byListed
    expression: variables.old == ['*'] || variables.node in variables.old
  validations:
  - message: the list must name each Node whose labels let it vote
    expression: "!variables.selected || params.metadata.name in variables.new"
  - message: only the selected Nodes may vote
    expression: "!('*' in variables.new){{ if not $label }} || variables.new == ['*']{{ end }}"
  - message: a node that is not on the list may change it only when no listed Node has the label for voters
    expression: variables.byListed || !(variables.selected && params.metadata.name in variables.old)
  - message: a node that is not on the list may open it to all only when no listed Node is left
    expression: variables.byListed || variables.new != ['*'] || !(params.metadata.name in variables.old)
  - message: a node that is not on the list may add only itself and other Nodes, if their labels let them vote
    expression: >-
      variables.byListed || variables.new == ['*'] ||
      variables.node in variables.new && (params.metadata.name in variables.new) == (variables.selected || params.metadata.name in variables.old)
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: varve-voter-list
  {{- include "varve.metadata" (list $) }}
spec:
  policyName: varve-voter-list
  paramRef:
    selector: {}
    parameterNotFoundAction: Allow
  validationActions: [Deny]
{{- if $label }}
---
# NodeRestriction protects the label of the control plane, but lets a kubelet set most others.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: varve-voter-label
  {{- include "varve.metadata" (list $) }}
spec:
  failurePolicy: Fail
  matchConstraints:
    objectSelector:
      matchExpressions:
      - {key: {{ splitList "=" $label | first | quote }}, operator: Exists}
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: [UPDATE]
      resources: [nodes, nodes/status]
  matchConditions:
  - name: kubelet
    expression: request.userInfo.username.startsWith('system:node:')
  validations:
  - message: a kubelet may set the label of varve's voters only when it registers its Node
    expression: >-
      {{ include "varve.hasVoterLabel" (list $label "oldObject") }} || !({{ include "varve.hasVoterLabel" (list $label "object") }})
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: varve-voter-label
  {{- include "varve.metadata" (list $) }}
spec:
  policyName: varve-voter-label
  validationActions: [Deny]
{{- end }}
