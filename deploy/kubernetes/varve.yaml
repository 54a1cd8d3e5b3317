# varve for Kubernetes: kubectl apply -f varve.yaml
#
# This is deploy/helm/varve with its default values ("make manifest"). Change the chart, not this file.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve
rules:
- apiGroups: [""]
  resources: [pods, namespaces, nodes, services]
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [pods] # to restart pods of the cluster's DNS that another network has connected
  verbs: [delete]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports, serviceimports]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports/status, serviceimports/status]
  verbs: [patch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceimports] # for services that other clusters export
  verbs: [create, patch, delete]
- apiGroups: ["", discovery.k8s.io]
  resources: [services, endpointslices] # for services with backends in several clusters
  verbs: [create, patch, delete]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies, ciliumcidrgroups]
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies/status, ciliumclusterwidenetworkpolicies/status, ciliumcidrgroups/status]
  verbs: [patch]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [get, create]
- apiGroups: [""]
  resources: [nodes, nodes/status] # to remove the taint and set the condition when the network works
  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# Kinds that varve does not serve. It lists them to warn of each object.
- apiGroups: [policy.networking.k8s.io]
  resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
  verbs: [list]
- apiGroups: [crd.projectcalico.org]
  resources: [networkpolicies, globalnetworkpolicies, hostendpoints, ippools, bgppeers, bgpconfigurations]
  verbs: [list]
- apiGroups: [projectcalico.org]
  resources: [networkpolicies, globalnetworkpolicies]
  verbs: [list]
- apiGroups: [crd.antrea.io]
  resources: [networkpolicies, clusternetworkpolicies, egresses, externalippools, bgppolicies]
  verbs: [list]
- apiGroups: [k8s.ovn.org]
  resources: [egressfirewalls, egressips]
  verbs: [list]
- apiGroups: [kubeovn.io]
  resources: [securitygroups]
  verbs: [list]
- apiGroups: [networking.gke.io]
  resources: [fqdnnetworkpolicies]
  verbs: [list]
- apiGroups: [networking.k8s.aws]
  resources: [applicationnetworkpolicies, clusternetworkpolicies]
  verbs: [list]
- apiGroups: [vpcresources.k8s.aws]
  resources: [securitygrouppolicies]
  verbs: [list]
- apiGroups: [cilium.io]
  resources:
  - ciliumegressgatewaypolicies
  - ciliumlocalredirectpolicies
  - ciliumenvoyconfigs
  - ciliumclusterwideenvoyconfigs
  - ciliumpodippools
  - ciliumloadbalancerippools
  - ciliuml2announcementpolicies
  - ciliumbgppeeringpolicies
  - ciliumbgpclusterconfigs
  - ciliumbgppeerconfigs
  - ciliumbgpadvertisements
  - ciliumbgpnodeconfigoverrides
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: varve
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: varve
subjects:
- kind: ServiceAccount
  name: varve
  namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve
  namespace: kube-system
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [varve-findings]
  verbs: [get, patch]
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [varve-cluster]
  verbs: [get, patch]
- apiGroups: [""]
  resources: [secrets]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve
  namespace: kube-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve
subjects:
- kind: ServiceAccount
  name: varve
  namespace: kube-system
---
# varve lists here the objects that do not do what they say.
apiVersion: v1
kind: ConfigMap
metadata:
  name: varve-findings
  namespace: kube-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: varve
  namespace: kube-system
  labels:
    k8s-app: varve
spec:
  selector:
    matchLabels:
      k8s-app: varve
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 1
    type: RollingUpdate
  template:
    metadata:
      labels:
        k8s-app: varve
    spec:
      serviceAccountName: varve
      priorityClassName: system-node-critical
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      terminationGracePeriodSeconds: 15
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      containers:
      - name: agent
        image: "localhost/varve:dev"
        imagePullPolicy: IfNotPresent
        args:
        - agent
        - --kubernetes
        - --dns-proxy=external
        - --cluster-name=default
        - --ipam=kubernetes
        - --enable-ipv4=true
        - --enable-ipv4-masquerade=true
        - --enable-ipv6-masquerade=true
        - --cni=true
        - --cni-exclusive=true
        - --cni-version=1.0.0
        - --kube-proxy-replacement=true
        - --bpf-lb-sock-hostns-only=false
        - --cgroup-root=/host/cgroup
        - --policy-audit-mode=false
        - --prometheus-serve-addr=127.0.0.1:9962
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        readinessProbe:
          httpGet:
            host: 127.0.0.1
            port: 9962
            path: /healthz
          periodSeconds: 5
        resources:
          requests:
            cpu: 100m
            memory: 256Mi
        securityContext:
          privileged: true
        volumeMounts: &mounts
        - name: state
          mountPath: /var/lib/varve
        - name: run
          mountPath: /run/varve
        - name: bpf
          mountPath: /sys/fs/bpf
          mountPropagation: Bidirectional
        - name: cgroup # cgroup of all processes, for services
          mountPath: /host/cgroup
        - name: netns
          mountPath: /var/run/netns # the path that container runtimes use
          mountPropagation: HostToContainer
        - name: xtables-lock
          mountPath: /run/xtables.lock
        - name: cni-conf
          mountPath: /etc/cni/net.d
        - name: cni-bin
          mountPath: /opt/cni/bin
        - name: token
          mountPath: /var/run/secrets/varve.net
      # A separate container, so that DNS works while the agent restarts.
      - name: dns-proxy
        image: "localhost/varve:dev"
        imagePullPolicy: IfNotPresent
        args:
        - dns-proxy
        - --cluster-name=default
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        resources:
          requests:
            cpu: 100m
            memory: 64Mi
        securityContext:
          privileged: true
        volumeMounts: *mounts
      volumes:
      - name: state
        hostPath:
          path: /var/lib/varve
          type: DirectoryOrCreate
      - name: run
        hostPath:
          path: /run/varve
          type: DirectoryOrCreate
      - name: bpf
        hostPath:
          path: /sys/fs/bpf
          type: Directory
      - name: cgroup
        hostPath:
          path: /sys/fs/cgroup
          type: Directory
      - name: netns
        hostPath:
          path: /run/netns
          type: DirectoryOrCreate
      - name: xtables-lock
        hostPath:
          path: /run/xtables.lock
          type: FileOrCreate
      - name: cni-conf
        hostPath:
          path: /etc/cni/net.d
          type: DirectoryOrCreate
      - name: cni-bin
        hostPath:
          path: /opt/cni/bin
          type: DirectoryOrCreate
      - name: token
        projected:
          sources:
          - serviceAccountToken:
              path: token
              audience: varve.net
              expirationSeconds: 3600
