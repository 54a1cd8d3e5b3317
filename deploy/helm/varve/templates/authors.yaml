{{- template "varve.values" . }}
{{- if .Values.history.recordUsers }}
{{- $group := "admissionregistration.k8s.io" }}{{ $has := .Capabilities.APIVersions }}{{ $kube := .Capabilities.KubeVersion.Version }}
{{- /* Without a cluster, as in `helm template`, Helm knows no kinds. Then the version of Kubernetes decides. */}}
{{- $offline := not ($has.Has (print $group "/v1/ValidatingAdmissionPolicy")) }}
{{- $version := "" }}
{{- if $has.Has (print $group "/v1/MutatingAdmissionPolicy") }}{{ $version = "v1" }}
{{- else if $has.Has (print $group "/v1beta1/MutatingAdmissionPolicy") }}{{ $version = "v1beta1" }}
{{- else if and $offline (semverCompare ">= 1.36.0-0" $kube) }}{{ $version = "v1" }}
{{- else if and $offline (semverCompare ">= 1.34.0-0" $kube) }}{{ $version = "v1beta1" }}
{{- else }}
  {{- fail (print "wrong values:\nhistory.recordUsers needs MutatingAdmissionPolicy, which this API server (" $kube ") does not serve. Use Kubernetes 1.36, or start the API server of 1.34 or 1.35 with --feature-gates=MutatingAdmissionPolicy=true --runtime-config=" $group "/v1beta1=true; or leave the value out") }}
{{- end }}
# Writes "USER after VERSION" into an annotation when a policy, a Service or a namespace changes. Other writes keep the old text.
apiVersion: {{ $group }}/{{ $version }}
kind: MutatingAdmissionPolicy
metadata:
  name: varve-authors
  {{- include "varve.metadata" (list $) }}
spec:
  failurePolicy: Ignore
  reinvocationPolicy: IfNeeded
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [namespaces, namespaces/status, namespaces/finalize, services, services/status] # these subresources can change metadata
    - apiGroups: [networking.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [networkpolicies]
    - apiGroups: [cilium.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies, ciliumcidrgroups]
    - apiGroups: [policy.networking.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [clusternetworkpolicies, adminnetworkpolicies, baselineadminnetworkpolicies]
  variables:
  - name: key
    expression: "'audit.varve.net/author'"
  - name: new
    expression: dyn(object).metadata.?annotations.orValue({})
  - name: old
    expression: "oldObject == null ? {} : dyn(oldObject).metadata.?annotations.orValue({})"
  - name: changed
    expression: >-
      oldObject == null ||
      dyn(object).metadata.?labels.orValue({}) != dyn(oldObject).metadata.?labels.orValue({}) ||
      [variables.new, variables.old].exists(m, m.exists(k, k != variables.key && variables.new[?k] != variables.old[?k])) ||
      request.resource.resource != 'namespaces' && request.?subResource.orValue('') == '' &&
      (dyn(object).?spec != dyn(oldObject).?spec || dyn(object).?specs != dyn(oldObject).?specs)
  - name: stamp
    expression: >-
      variables.changed
      ? request.userInfo.username + ' after ' + (oldObject == null ? '0' : string(dyn(oldObject).metadata.resourceVersion))
      : string(variables.old[?variables.key].orValue(''))
  # The API server refuses an object with more than 256 KiB of annotations.
  - name: fits
    expression: >-
      variables.new.map(k, k == variables.key ? 0 : size(bytes(string(k))) + size(bytes(string(variables.new[k])))).sum() +
      size(variables.key) + size(bytes(variables.stamp)) <= 262144
  mutations:
  - patchType: JSONPatch
    jsonPatch:
      expression: >-
        variables.stamp == '' || !variables.fits
        ? (variables.key in variables.new ? [JSONPatch{op: 'remove', path: '/metadata/annotations/' + jsonpatch.escapeKey(variables.key)}] : [])
        : size(variables.new) == 0
        ? [JSONPatch{op: 'add', path: '/metadata/annotations', value: {variables.key: variables.stamp}}]
        : [JSONPatch{op: 'add', path: '/metadata/annotations/' + jsonpatch.escapeKey(variables.key), value: variables.stamp}]
---
apiVersion: {{ $group }}/{{ $version }}
kind: MutatingAdmissionPolicyBinding
metadata:
  name: varve-authors
  {{- include "varve.metadata" (list $) }}
spec:
  policyName: varve-authors
{{- end }}
