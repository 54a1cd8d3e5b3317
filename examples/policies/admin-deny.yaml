# No pod reaches the management network, whatever the policies of its namespace allow.
apiVersion: policy.networking.k8s.io/v1beta1
kind: ClusterNetworkPolicy
metadata: {name: management}
spec:
  tier: Admin
  priority: 10
  subject: {namespaces: {}}
  egress:
  - name: management
    action: Deny
    to: [{networks: [198.51.100.0/24]}]
