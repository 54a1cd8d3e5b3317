apiVersion: cilium.io/v2
kind: CiliumClusterwideNetworkPolicy
metadata: {name: nodes}
spec:
  nodeSelector: {}
  ingress:
  - fromEndpoints: [{matchLabels: {app: ALLOWED}}]
    toPorts: [{ports: [{port: "53", protocol: ANY}]}]
  egressDeny:
  - toEntities: [all]
