apiVersion: cilium.io/v2 #= carries
kind: CiliumNetworkPolicy
metadata: {name: web, namespace: shop}
spec: {endpointSelector: {}, ingress: [{fromEntities: [cluster]}]}
---
apiVersion: cilium.io/v2 #= lacks
kind: CiliumNetworkPolicy
metadata: {name: queue, namespace: shop}
spec: {endpointSelector: {}, ingress: [{toPorts: [{ports: [{port: "9092", protocol: TCP}], rules: {kafka: [{topic: orders}]}}]}]}
---
apiVersion: cilium.io/v2 #= invalid
kind: CiliumNetworkPolicy
metadata: {name: typo, namespace: shop}
spec: {endpointSelectr: {}}
---
apiVersion: cilium.io/v2 #= lacks
kind: CiliumClusterwideNetworkPolicy
metadata: {name: ignored-without-host-firewall}
spec: {nodeSelector: {}, ingress: [{fromEntities: [cluster]}]}
---
apiVersion: cilium.io/v2 #= lacks
kind: CiliumEgressGatewayPolicy
metadata: {name: out}
---
apiVersion: cilium.io/v9 #= unknown
kind: CiliumSomethingNew
metadata: {name: new}
---
apiVersion: crd.projectcalico.org/v1 #= lacks
kind: NetworkPolicy
metadata: {name: other, namespace: shop}
---
apiVersion: v1 #= carries
kind: Service
metadata: {name: web, annotations: {service.cilium.io/global: "true"}}
---
apiVersion: v1 #= carries
kind: Service
metadata:
  name: front
  annotations:
    lbipam.cilium.io/ips: 192.0.2.80
    service.cilium.io/forwarding-mode: dsr
    service.cilium.io/lb-algorithm: maglev #= lacks
spec: {type: LoadBalancer}
---
apiVersion: gateway.networking.k8s.io/v1 #= lacks
kind: Gateway
metadata: {name: front}
spec: {gatewayClassName: cilium}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
---
apiVersion: policy.networking.k8s.io/v1alpha2 #= carries
kind: ClusterNetworkPolicy
metadata: {name: floor}
spec: {tier: Admin, priority: 1, subject: {namespaces: {}}}
---
apiVersion: policy.networking.k8s.io/v1alpha1 #= lacks
kind: AdminNetworkPolicy
metadata: {name: ignored-by-cilium}
spec: {priority: 1, subject: {namespaces: {}}}
---
apiVersion: cilium.io/v2alpha1 #= carries
kind: CiliumL2AnnouncementPolicy
metadata: {name: lan}
spec: {loadBalancerIPs: true}
---
apiVersion: cilium.io/v2 #= tuning
kind: CiliumLoadBalancerIPPool
metadata: {name: switched-off}
spec: {blocks: [{cidr: 192.0.2.64/26}]}
---
apiVersion: cilium.io/v2 #= invalid
kind: CiliumBGPPeerConfig
metadata: {name: hasty}
spec: {timers: {holdTimeSeconds: 1}}
---
apiVersion: cilium.io/v2alpha1 #= lacks
kind: CiliumBGPPeeringPolicy
metadata: {name: old}
---
apiVersion: metallb.io/v1beta1 #= carries
kind: IPAddressPool
metadata: {name: lan, namespace: metallb-system}
---
apiVersion: v1 #= lacks
kind: Service
metadata: {name: at-nodes}
spec: {type: LoadBalancer, loadBalancerClass: io.cilium/node}
---
apiVersion: v1 #= invalid
kind: Service
metadata: {name: typo, annotations: {io.cilium/lb-ipam-ips: 192.0.2}}
spec: {type: LoadBalancer}
