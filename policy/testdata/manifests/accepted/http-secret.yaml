# A rule for HTTP requests that needs a secret.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata: {name: booking, namespace: tickets}
spec:
  endpointSelector: {matchLabels: {app: booking}}
  ingress:
  - fromEndpoints: [{matchLabels: {app: web}}]
    toPorts:
    - ports: [{port: "8080", protocol: TCP}]
      rules: {http: [{method: GET, path: "/sailings/[0-9]+"}, {method: POST, path: /seats, headers: ["X-Berth: upper"]}]}
  - fromEndpoints:
    - matchLabels: {app: phone}
      matchExpressions: [{key: io.cilium.k8s.policy.cluster, operator: Exists}]
    toPorts: [{ports: [{port: api, protocol: TCP}], rules: {http: [{path: /}]}}]
  - fromEntities: [all]
    toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{method: GET}]}}]
  egress:
  - toEndpoints:
    - matchLabels: {io.kubernetes.pod.namespace: money}
      matchExpressions: [{key: app, operator: In, values: [bank]}]
    toPorts:
    - ports: [{port: "8000", endPort: 8010, protocol: TCP}]
      rules: {http: [{headerMatches: [{name: X-Token, mismatch: REPLACE, secret: {namespace: tickets, name: token}}]}]}
  - toEndpoints:
    - matchLabels: {app: bank}
      matchExpressions: [{key: branch, operator: In, values: [north, south]}]
    toPorts: [{ports: [{port: "8011", protocol: TCP}], rules: {http: [{host: bank.example, method: PUT}]}}]
  - toEndpoints:
    - matchLabels: {app: bank}
      matchExpressions: [{key: branch, operator: In, values: [north, south]}]
    toPorts: [{ports: [{port: "8012", endPort: 8019, protocol: TCP}], rules: {http: [{path: /}]}}]
  - toEntities: [host]
    toPorts: [{ports: [{port: "9090", protocol: TCP}], rules: {http: [{path: /health}]}}]
  - toFQDNs: [{matchName: rates.example}]
    toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{path: /today}]}}]
  - toFQDNs: [{matchName: rates.example}]
    toPorts: [{ports: [{port: "8080", endPort: 8090, protocol: TCP}], rules: {http: [{path: /today}]}}]
  - toPorts: [{ports: [{port: "80", protocol: TCP}], rules: {http: [{}]}}]
