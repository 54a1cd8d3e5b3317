# The backend serves the shop's own pods, and reaches its database and one supplier.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: backend, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: backend}}
  ingress:
  - fromEndpoints:
    - matchExpressions: [{key: app, operator: In, values: [frontend, batch]}]
    toPorts:
    - ports: [{port: api, protocol: TCP}, {port: "9090", protocol: UDP}]
  egress:
  - toEndpoints: [{matchLabels: {app: db}}]
    toPorts: [{ports: [{port: "5432", protocol: TCP}]}]
  - toEndpoints: [{matchLabels: {app: frontend}}]
  - toCIDRSet:
    - {cidr: 203.0.113.0/24, except: [203.0.113.66/32]}
    - {cidr: "2001:db8:113::/64", except: ["2001:db8:113::66/128"]}
    toPorts: [{ports: [{port: "443", protocol: TCP}]}]
