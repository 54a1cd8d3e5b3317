# api may look up only the carriers' names, and connect only to their addresses.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: carriers, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: api}}
  egress:
  # Name your DNS server here. In Kubernetes:
  # toEndpoints: [{matchLabels: {"k8s:io.kubernetes.pod.namespace": kube-system, k8s-app: kube-dns}}]
  - toCIDR: [192.0.2.53/32]
    toPorts:
    - ports: [{port: "53", protocol: ANY}]
      rules: {dns: [{matchPattern: "*.carriers.example"}]}
  - toFQDNs: [{matchPattern: "*.carriers.example"}]
    toPorts: [{ports: [{port: "443", protocol: TCP}]}]
