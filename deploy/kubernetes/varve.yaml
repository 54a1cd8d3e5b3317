# varve for Kubernetes: kubectl apply -f varve.yaml
#
# This is deploy/helm/varve with its default values ("make manifest"). Change the chart, not this file.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve
  namespace: kube-system
---
# The ValidatingAdmissionPolicy varve-voters leaves most writes of these roles to the nodes that may vote.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: varve
rules:
- apiGroups: [""]
  resources: [pods, namespaces, nodes, services]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
- apiGroups: [apps]
  resources: [deployments, statefulsets] # suggestions must know the workloads that have no pod now
  verbs: [list]
- apiGroups: [batch]
  resources: [cronjobs]
  verbs: [list]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports, serviceimports]
  verbs: [get, list, watch]
- apiGroups: [multicluster.x-k8s.io]
  resources: [serviceexports/status, serviceimports/status]
  verbs: [patch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies]
  verbs: [get, list, watch]
- apiGroups: [networking.k8s.io]
  resources: [servicecidrs] # for the IP families, if Nodes have no podCIDRs
  resourceNames: [kubernetes]
  verbs: [get]
- apiGroups: [policy.networking.k8s.io]
  resources: [clusternetworkpolicies, adminnetworkpolicies, baselineadminnetworkpolicies]
  verbs: [get, list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [clusternetworkpolicies/status, adminnetworkpolicies/status, baselineadminnetworkpolicies/status]
  verbs: [patch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies, ciliumcidrgroups]
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies/status, ciliumclusterwidenetworkpolicies/status, ciliumcidrgroups/status]
  verbs: [patch]
- apiGroups: [cilium.io]
  resources:
  - ciliumloadbalancerippools
  - ciliuml2announcementpolicies
  - ciliumbgpclusterconfigs
  - ciliumbgppeerconfigs
  - ciliumbgpadvertisements
  - ciliumbgpnodeconfigoverrides
  verbs: [get, list, watch]
- apiGroups: [cilium.io]
  resources:
  - ciliumloadbalancerippools/status
  - ciliuml2announcementpolicies/status
  - ciliumbgpclusterconfigs/status
  - ciliumbgppeerconfigs/status
  - ciliumbgpadvertisements/status
  - ciliumbgpnodeconfigoverrides/status
  verbs: [patch]
- apiGroups: [""]
  resources: [services/status] # for addresses from pools; also to take them back when pools are switched off
  verbs: [patch]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions]
  verbs: [get, create]
- apiGroups: [apiextensions.k8s.io]
  resources: [customresourcedefinitions] # only their schemas; see the ValidatingAdmissionPolicy
  resourceNames: [ciliumnetworkpolicies.cilium.io, ciliumclusterwidenetworkpolicies.cilium.io, ciliumcidrgroups.cilium.io,
    ciliumloadbalancerippools.cilium.io, ciliuml2announcementpolicies.cilium.io, ciliumbgpclusterconfigs.cilium.io,
    ciliumbgppeerconfigs.cilium.io, ciliumbgpadvertisements.cilium.io, ciliumbgpnodeconfigoverrides.cilium.io]
  verbs: [update]
- apiGroups: [""]
  resources: [nodes, nodes/status] # only its own; see the ValidatingAdmissionPolicy
  verbs: [patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create]
- apiGroups: [authentication.k8s.io]
  resources: [tokenreviews]
  verbs: [create]
# Kinds that varve does not serve. It lists them to warn of each object.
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
  resources: [security-groups]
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
  - ciliumbgppeeringpolicies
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
  resources: [serviceaccounts]
  resourceNames: [varve-voter]
  verbs: [get, patch]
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
  resourceNames: [varve-follower, varve-warner]
  verbs: [get, update]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: varve-dns-restart
  namespace: kube-system
rules:
- apiGroups: [""]
  resources: [pods] # only those of the cluster's DNS; see the ValidatingAdmissionPolicy
  verbs: [delete]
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
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: varve-dns-restart
  namespace: kube-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: varve-dns-restart
subjects:
- kind: ServiceAccount
  name: varve
  namespace: kube-system
---
# All nodes have the same account. Roles cannot restrict what is created, or name the node of a token.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: varve
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: ["", coordination.k8s.io, apiextensions.k8s.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [nodes, nodes/status, services/status, secrets, pods, leases, customresourcedefinitions]
    - apiGroups: [""]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [serviceaccounts, serviceaccounts/token]
      resourceNames: [varve-voter]
  matchConditions:
  - name: varve
    expression: request.userInfo.username == 'system:serviceaccount:kube-system:varve'
  variables:
  - name: kind
    expression: request.resource.resource
  - name: new
    expression: dyn(object)
  - name: old
    expression: dyn(oldObject)
  - name: token
    expression: request.kind.kind == 'TokenRequest'
  validations:
  - message: varve may write only with a token that is bound to a node
    expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'][?0].orValue('') != ''
  - message: a token of varve-voter may last one hour at most
    expression: "!variables.token || variables.new.spec.expirationSeconds <= 3600"
  - message: varve may change only the annotation varve.net/may-vote of varve-voter
    expression: >-
      variables.kind != 'serviceaccounts' || variables.token ||
      ['secrets', 'imagePullSecrets', 'automountServiceAccountToken'].all(k, variables.new[?k] == variables.old[?k]) &&
      ['labels', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k]) &&
      [variables.new, variables.old].all(n, n.metadata.?annotations.orValue({}).all(k,
        k == 'varve.net/may-vote' || variables.new.metadata.?annotations[?k] == variables.old.metadata.?annotations[?k]))
  - message: a node may change only its own Node
    expression: >-
      variables.kind != 'nodes' || request.name in request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([])
  - message: varve may change only its own annotation, and no other metadata of a Node
    expression: >-
      variables.kind != 'nodes' ||
      ['labels', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k]) &&
      [variables.new, variables.old].all(n, n.metadata.?annotations.orValue({}).all(k,
        k == 'varve.net/member' || variables.new.metadata.?annotations[?k] == variables.old.metadata.?annotations[?k]))
  - message: varve may only remove the taint node.cilium.io/agent-not-ready
    expression: >-
      variables.kind != 'nodes' ||
      [variables.new, variables.old].all(n, n.spec.all(k, k == 'taints' || variables.new.spec[?k] == variables.old.spec[?k])) &&
      (variables.new.spec.?taints == variables.old.spec.?taints ||
       variables.new.spec.?taints.orValue([]) == variables.old.spec.?taints.orValue([]).filter(t, t.key != 'node.cilium.io/agent-not-ready'))
  - message: varve may set only its own conditions of a Node
    expression: >-
      variables.kind != 'nodes' ||
      [variables.new, variables.old].all(n, n.status.all(k, k == 'conditions' || variables.new.status[?k] == variables.old.status[?k]) &&
        n.status.?conditions.orValue([]).all(c, c.type in ['NetworkUnavailable', 'VarveLogUnavailable'] ||
          c in variables.new.status.conditions && c in variables.old.status.?conditions.orValue([])))
  - message: varve may change no metadata with the status of a Service
    expression: >-
      variables.kind != 'services' ||
      ['labels', 'annotations', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k])
  - message: varve may write only the Secret varve-cluster, with the type Opaque
    expression: variables.kind != 'secrets' || variables.new.metadata.name == 'varve-cluster' && variables.new.type == 'Opaque'
  - message: varve may write only its own Leases
    expression: variables.kind != 'leases' || variables.new.metadata.name in ['varve-follower', 'varve-warner']
  - message: varve may restart only pods of the cluster's DNS
    expression: variables.kind != 'pods' || variables.old.metadata.?labels[?'k8s-app'].orValue('') == 'kube-dns'
  - message: varve may change only the schemas of a definition
    expression: >-
      variables.kind != 'customresourcedefinitions' || request.operation != 'UPDATE' ||
      ['names', 'conversion'].all(k, variables.new.spec[?k] == variables.old.spec[?k]) &&
      ['labels', 'ownerReferences', 'finalizers'].all(k, variables.new.metadata[?k] == variables.old.metadata[?k]) &&
      variables.new.spec.versions.map(v, [v.name, v.served, v.storage].map(x, string(x))) ==
      variables.old.spec.versions.map(v, [v.name, v.served, v.storage].map(x, string(x)))
  - message: varve may install only the definitions of the kinds that it follows
    expression: >-
      variables.kind != 'customresourcedefinitions' || variables.new.metadata.name in [
        'ciliumnetworkpolicies.cilium.io', 'ciliumclusterwidenetworkpolicies.cilium.io', 'ciliumcidrgroups.cilium.io',
        'ciliumloadbalancerippools.cilium.io', 'ciliuml2announcementpolicies.cilium.io', 'ciliumbgpclusterconfigs.cilium.io',
        'ciliumbgppeerconfigs.cilium.io', 'ciliumbgpadvertisements.cilium.io', 'ciliumbgpnodeconfigoverrides.cilium.io',
        'serviceexports.multicluster.x-k8s.io', 'serviceimports.multicluster.x-k8s.io']
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: varve
spec:
  policyName: varve
  validationActions: [Deny]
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
      automountServiceAccountToken: false # only the agent gets one
      priorityClassName: system-node-critical
      hostNetwork: true
      dnsPolicy: Default
      terminationGracePeriodSeconds: 15
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        appArmorProfile:
          type: Unconfined
        seLinuxOptions:
          level: s0
          type: spc_t
      initContainers:
      - name: mount-bpffs
        image: "localhost/varve:dev"
        imagePullPolicy: IfNotPresent
        args: [kubernetes, mount-bpffs]
        securityContext:
          privileged: true # or else the mount does not reach the host
        volumeMounts:
        - name: bpf
          mountPath: /sys/fs/bpf
          mountPropagation: Bidirectional
      containers:
      - name: agent
        image: "localhost/varve:dev"
        imagePullPolicy: IfNotPresent
        args:
        - agent
        - --kubernetes
        - --dns-proxy=external
        - --dns-socket=/run/varve/proxy/dns.sock
        - --cluster-name=default
        - --ipam=kubernetes
        - --enable-ipv4-masquerade=true
        - --enable-ipv6-masquerade=true
        - --policy-audit-mode=false
        - --kube-proxy-replacement=true
        - --bpf-lb-sock-hostns-only=false
        - --cni=true
        - --cni-exclusive=true
        - --cni-version=1.0.0
        - --cgroup-root=/host/cgroup
        - --prometheus-serve-addr=127.0.0.1:9962
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        startupProbe:
          httpGet: {host: 127.0.0.1, port: 9962, path: /livez}
          periodSeconds: 2
          failureThreshold: 150
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 9962, path: /livez}
          periodSeconds: 30
          timeoutSeconds: 5
          failureThreshold: 10
        readinessProbe:
          httpGet: {host: 127.0.0.1, port: 9962, path: /readyz}
          periodSeconds: 5
          timeoutSeconds: 5
          failureThreshold: 3
        resources:
          requests:
            cpu: 100m
            memory: 448Mi
        securityContext:
          capabilities:
            drop: [ALL]
            add: [NET_ADMIN, NET_RAW, SYS_ADMIN, NET_BIND_SERVICE, CHOWN, DAC_OVERRIDE, FOWNER]
        volumeMounts:
        - name: state
          mountPath: /var/lib/varve
        - name: run
          mountPath: /run/varve
        - name: bpf
          mountPath: /sys/fs/bpf
          mountPropagation: HostToContainer
        - name: sysctls # /proc/sys is read-only in a container
          mountPath: /host/proc/sys/net
        - name: rcu # to connect pods faster
          mountPath: /sys/kernel/rcu_expedited
        - name: account
          mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          readOnly: true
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
      volumes:
      - name: sysctls
        hostPath:
          path: /proc/sys/net
          type: Directory
      - name: rcu
        hostPath:
          path: /sys/kernel/rcu_expedited
          type: File
      - name: account
        projected:
          sources:
          - serviceAccountToken: {path: token, expirationSeconds: 3600}
          - configMap: {name: kube-root-ca.crt}
          - downwardAPI:
              items:
              - {path: namespace, fieldRef: {fieldPath: metadata.namespace}}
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
---
# It has no rights and no annotations, so no cloud gives credentials to its pods.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: varve-dns-proxy
  namespace: kube-system
---
# The proxies for DNS and HTTP. They serve while agents are replaced, and a new pod takes over from the old one.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: varve-dns-proxy
  namespace: kube-system
  labels:
    k8s-app: varve-dns-proxy
spec:
  selector:
    matchLabels:
      k8s-app: varve-dns-proxy
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: "100%"
      maxUnavailable: 0
  template:
    metadata:
      labels:
        k8s-app: varve-dns-proxy
    spec:
      serviceAccountName: varve-dns-proxy
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      hostNetwork: true # it declares no ports, which would keep the new pod from the node
      terminationGracePeriodSeconds: 60
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      securityContext:
        appArmorProfile:
          type: Unconfined
        seLinuxOptions:
          level: s0
          type: spc_t
      containers:
      - name: dns-proxy
        image: "localhost/varve:dev"
        imagePullPolicy: IfNotPresent
        args:
        - dns-proxy
        - --dns-socket=/run/varve/proxy/dns.sock
        - --linger=58s
        - --dns-prometheus-serve-addr=127.0.0.1:9967
        - --cluster-name=default
        env:
        - name: VARVE_NODE_NAME
          valueFrom:
            fieldRef:
              fieldPath: spec.nodeName
        startupProbe: # it waits for the agent's maps, and so perhaps for other nodes
          exec:
            command: [/varve, kubernetes, proxy-started, /run/varve/proxy/dns.sock]
          periodSeconds: 2
          timeoutSeconds: 10
          failureThreshold: 330
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 9967, path: /livez}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 6
        resources:
          requests:
            cpu: 100m
            memory: 64Mi
        securityContext:
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
            add: [NET_ADMIN, NET_RAW, NET_BIND_SERVICE, BPF, PERFMON]
        volumeMounts: # neither the node's keys nor the agent's socket
        - name: state
          mountPath: /var/lib/varve/dns
        - name: run
          mountPath: /run/varve/proxy
        - name: bpf
          mountPath: /sys/fs/bpf
          mountPropagation: HostToContainer # the agent's pod may mount it later
      volumes:
      - name: state
        hostPath:
          path: /var/lib/varve/dns
          type: DirectoryOrCreate
      - name: run
        hostPath:
          path: /run/varve/proxy
          type: DirectoryOrCreate
      - name: bpf
        hostPath:
          path: /sys/fs/bpf
          type: Directory
