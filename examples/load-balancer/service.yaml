# A pool of VIPs (LB-IPAM), and a Service that gets one. Add l2.yaml or bgp.yaml, so that clients find it.
apiVersion: cilium.io/v2
kind: CiliumLoadBalancerIPPool
metadata: {name: lan}
spec:
  blocks: [{start: 192.0.2.200, stop: 192.0.2.209}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec:
  type: LoadBalancer
  selector: {app: web}
  ports: [{port: 80}]
