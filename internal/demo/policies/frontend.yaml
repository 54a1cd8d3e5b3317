# The frontend is open to all of the cluster and the world on port 80, and answers
# anything from its own namespace.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: frontend, namespace: shop}
spec:
  endpointSelector: {matchLabels: {app: frontend}}
  ingress:
  - fromEntities: [cluster, world]
    toPorts: [{ports: [{port: "80", protocol: TCP}]}]
  - fromEndpoints: [{}]
