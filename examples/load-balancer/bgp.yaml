# All nodes announce the VIPs to one router, which can spread clients over them by ECMP.
apiVersion: cilium.io/v2
kind: CiliumBGPClusterConfig
metadata: {name: rack}
spec:
  bgpInstances:
  - name: main
    localASN: 65001
    peers:
    - {name: router, peerAddress: 192.0.2.254, peerASN: 65000, peerConfigRef: {name: router}}
---
apiVersion: cilium.io/v2
kind: CiliumBGPPeerConfig
metadata: {name: router}
spec:
  families:
  - {afi: ipv4, safi: unicast, advertisements: {matchLabels: {to: router}}}
---
apiVersion: cilium.io/v2
kind: CiliumBGPAdvertisement
metadata: {name: balancers, labels: {to: router}}
spec:
  advertisements:
  - advertisementType: Service
    service: {addresses: [LoadBalancerIP]}
    selector: {}
    attributes: {communities: {standard: ["65001:100"]}}
