{{- template "varve.values" . }}
{{- $namespace := .Values.namespaceOverride | default .Release.Namespace -}}
# All nodes have the same account. Roles cannot restrict what is created, or name the node of a token.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: varve
  {{- include "varve.metadata" (list $) }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: ["", coordination.k8s.io, apiextensions.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [nodes, nodes/status, services/status, secrets, pods, leases, customresourcedefinitions]
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [serviceaccounts, serviceaccounts/token]
      resourceNames: [varve-voter]
    {{- if not .Values.disableEndpointCRD }}
    - apiGroups: [cilium.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [ciliumendpoints]
    {{- end }}
  matchConditions:
  - name: varve
    expression: request.userInfo.username == 'system:serviceaccount:{{ $namespace }}:varve'
  variables:
  - name: kind
    expression: request.resource.resource
  - name: new
    expression: dyn(object)
  - name: old
    expression: dyn(oldObject)
  - name: token
    expression: request.kind.kind == 'TokenRequest'
  validations:
  - message: varve may write only with a token that is bound to a node
    expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('') != ''
  - message: a token of varve-voter may last one hour at most
    expression: "!variables.token || variables.new.spec.expirationSeconds <= 3600"
  - message: varve may change only the annotation varve.net/may-vote of varve-voter
    expression: >-
      variables.kind != 'serviceaccounts' || variables.token ||
      ['secrets', 'imagePullSecrets', 'automountServiceAccountToken'].all(k, variables.new[?k] == variables.old[?k]) &&
      ['labels', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k]) &&
      [variables.new, variables.old].all(n, n.metadata.?annotations.orValue({}).all(k,
        k == 'varve.net/may-vote' || variables.new.metadata.?annotations[?k] == variables.old.metadata.?annotations[?k]))
  - message: a node may change only its own Node
    expression: >-
      variables.kind != 'nodes' || request.name in request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([])
  - message: varve may change only its own annotation, and no other metadata of a Node
    expression: >-
      variables.kind != 'nodes' ||
      ['labels', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k]) &&
      [variables.new, variables.old].all(n, n.metadata.?annotations.orValue({}).all(k,
        k == 'varve.net/member' || variables.new.metadata.?annotations[?k] == variables.old.metadata.?annotations[?k]))
  - message: varve may only remove the taint {{ .Values.agentNotReadyTaintKey }}
    expression: >-
      variables.kind != 'nodes' ||
      [variables.new, variables.old].all(n, n.spec.all(k, k == 'taints' || variables.new.spec[?k] == variables.old.spec[?k])) &&
      (variables.new.spec.?taints == variables.old.spec.?taints ||
       variables.new.spec.?taints.orValue([]) == variables.old.spec.?taints.orValue([]).filter(t, t.key != '{{ .Values.agentNotReadyTaintKey }}'))
  - message: varve may set only its own conditions of a Node
    expression: >-
      variables.kind != 'nodes' ||
      [variables.new, variables.old].all(n, n.status.all(k, k == 'conditions' || variables.new.status[?k] == variables.old.status[?k]) &&
        n.status.?conditions.orValue([]).all(c, c.type in ['NetworkUnavailable', 'VarveLogUnavailable'] ||
          c in variables.new.status.conditions && c in variables.old.status.?conditions.orValue([])))
  - message: varve may change no metadata with the status of a Service
    expression: >-
      variables.kind != 'services' ||
      ['labels', 'annotations', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k])
  - message: varve may write only the Secret varve-cluster, with the type Opaque
    expression: variables.kind != 'secrets' || variables.new.metadata.name == 'varve-cluster' && variables.new.type == 'Opaque'
  - message: varve may write only its own Leases
    expression: variables.kind != 'leases' || variables.new.metadata.name in ['varve-follower', 'varve-warner']
  - message: varve may restart only pods of the cluster's DNS
    expression: variables.kind != 'pods' || variables.old.metadata.?labels[?'k8s-app'].orValue('') == 'kube-dns'
  {{- if not .Values.disableEndpointCRD }}
  - message: varve may write and delete only CiliumEndpoints with its label
    expression: >-
      variables.kind != 'ciliumendpoints' ||
      (request.operation == 'DELETE' ? variables.old : variables.new).metadata.?labels[?'varve.net/written'].hasValue()
  - message: a CiliumEndpoint of varve must belong to the pod with its name, and have no node or new finalizer
    expression: >-
      variables.kind != 'ciliumendpoints' || request.operation == 'DELETE' ||
      variables.new.metadata.?ownerReferences.orValue([]).map(o, o.kind + '/' + o.name) == ['Pod/' + variables.new.metadata.name] &&
      !variables.new.?status.?networking.?node.hasValue() &&
      variables.new.metadata.?finalizers.orValue([]) == (request.operation == 'CREATE' ? [] : variables.old.metadata.?finalizers.orValue([]))
  {{- end }}
  - message: varve may change only the schemas of a definition
    expression: >-
      variables.kind != 'customresourcedefinitions' || request.operation != 'UPDATE' ||
      ['names', 'conversion'].all(k, variables.new.spec[?k] == variables.old.spec[?k]) &&
      ['labels', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k]) &&
      variables.new.spec.versions.map(v, [v.name, v.served, v.storage].map(x, string(x))) ==
      variables.old.spec.versions.map(v, [v.name, v.served, v.storage].map(x, string(x)))
  - message: varve may install only the definitions of the kinds that it follows
    expression: >-
      variables.kind != 'customresourcedefinitions' || variables.new.metadata.name in [
        'ciliumnetworkpolicies.cilium.io', 'ciliumclusterwidenetworkpolicies.cilium.io', 'ciliumcidrgroups.cilium.io',
        'ciliumloadbalancerippools.cilium.io', 'ciliuml2announcementpolicies.cilium.io', 'ciliumbgpclusterconfigs.cilium.io',
        'ciliumbgppeerconfigs.cilium.io', 'ciliumbgpadvertisements.cilium.io', 'ciliumbgpnodeconfigoverrides.cilium.io',
        {{- if not .Values.disableEndpointCRD }}
        'ciliumendpoints.cilium.io',
        {{- end }}
        'serviceexports.multicluster.x-k8s.io', 'serviceimports.multicluster.x-k8s.io']
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: varve
  {{- include "varve.metadata" (list $) }}
spec:
  policyName: varve
  validationActions: [Deny]
