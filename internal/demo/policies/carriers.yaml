# The shipping service may look up its carriers, and reach what it was answered.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: carriers, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: shipping}}
  egress:
  - toEndpoints: [{matchLabels: {"k8s:io.kubernetes.pod.namespace": infra, app: resolver}}]
    toPorts:
    - ports: [{port: "53", protocol: UDP}]
      rules: {dns: [{matchPattern: "*.carriers.example"}]}
  - toFQDNs: [{matchPattern: "*.carriers.example"}]
    toPorts: [{ports: [{port: "443", protocol: TCP}]}]
