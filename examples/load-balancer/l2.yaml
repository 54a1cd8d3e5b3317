# One node answers ARP and NDP for each VIP. The pool must be in the nodes' own network.
apiVersion: cilium.io/v2alpha1
kind: CiliumL2AnnouncementPolicy
metadata: {name: lan}
spec:
  loadBalancerIPs: true
