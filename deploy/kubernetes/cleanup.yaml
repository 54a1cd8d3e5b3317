# Removes varve's interfaces, programs, rules and CNI plugin from the nodes. Configurations of other networks get their old names back.
# Pods that varve has connected lose their network. The history stays, unless you add --delete-state below. Delete varve.yaml first:
#
#   kubectl delete -f varve.yaml
#   kubectl apply -f cleanup.yaml
#   kubectl -n kube-system rollout status daemonset/varve-cleanup
#   kubectl delete -f cleanup.yaml
#
# Use the same image as in varve.yaml.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: varve-cleanup
  namespace: kube-system
spec:
  selector:
    matchLabels: {k8s-app: varve-cleanup}
  template:
    metadata:
      labels: {k8s-app: varve-cleanup}
    spec:
      hostNetwork: true
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 5
      tolerations:
      - operator: Exists
      securityContext:
        appArmorProfile: {type: Unconfined}
        seLinuxOptions: {type: spc_t, level: s0}
      initContainers: # when the pods run, the nodes are clean
      - name: cleanup
        image: localhost/varve:dev
        args: [cleanup, --yes, --dns-socket=/run/varve/proxy/dns.sock]
        securityContext: &capabilities
          capabilities: {drop: [ALL], add: [NET_ADMIN, NET_RAW, SYS_ADMIN, DAC_OVERRIDE]}
        volumeMounts:
        - {name: lib, mountPath: /var/lib}
        - {name: run, mountPath: /run}
        - {name: bpf, mountPath: /sys/fs/bpf}
        - {name: sysctls, mountPath: /host/proc/sys/net}
        - {name: cni-conf, mountPath: /etc/cni/net.d}
        - {name: cni-bin, mountPath: /opt/cni/bin}
      containers:
      - name: wait
        image: localhost/varve:dev
        args: [cleanup, --dry-run, --stay]
        securityContext: *capabilities
      volumes:
      - {name: lib, hostPath: {path: /var/lib}}
      - {name: run, hostPath: {path: /run}}
      - {name: bpf, hostPath: {path: /sys/fs/bpf}}
      - {name: sysctls, hostPath: {path: /proc/sys/net}}
      - {name: cni-conf, hostPath: {path: /etc/cni/net.d}}
      - {name: cni-bin, hostPath: {path: /opt/cni/bin}}
