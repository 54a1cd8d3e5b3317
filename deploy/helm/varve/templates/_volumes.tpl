{{- /* The volumes of the agent's pod, and where the agent has them. */}}

{{- /*
The folder of the nodes that the pod mounts for an archive: its parent, so that the pod also starts while the share is
not mounted. The kubelet must not create the archive's own folder, which would look like a new archive. The result is
empty if the parent would hide files of the container.
*/}}
{{- define "varve.archiveParent" }}
{{- $parent := dir (clean .Values.archive.url) }}
{{- if not (or .Values.archive.claimName (regexMatch "^/((dev|etc|host|proc|run|sys|opt/cni|var/run|var/lib/varve)(/.*)?|opt|tmp|var|var/lib)?$" $parent)) }}
{{- $parent }}
{{- end }}
{{- end }}

{{- define "varve.volumes" }}
{{- if eq (include "varve.dnsPolicy" .) "ClusterFirstWithHostNet" }}
- name: resolv-conf
  hostPath:
    path: /etc/resolv.conf
    type: File
{{- end }}
{{- if .Values.bgpControlPlane.enabled }}
- name: bgp-run
  hostPath:
    path: /run/varve/bgp
    type: DirectoryOrCreate
{{- end }}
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
    path: {{ .Values.bpf.root }}
    type: Directory
- name: cgroup
  hostPath:
    path: {{ .Values.cgroup.hostRoot }}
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
    path: {{ .Values.cni.confPath }}
    type: DirectoryOrCreate
- name: cni-bin
  hostPath:
    path: {{ .Values.cni.binPath }}
    type: DirectoryOrCreate
{{- if and .Values.encryption.enabled (ne .Values.encryption.ipsec.keySource "certificates") }}
- name: ipsec
  secret:
    secretName: {{ .Values.encryption.ipsec.secretName }}
    defaultMode: 0400
    optional: true # without it, the agent enforces the stored host firewall, and then fails
{{- end }}
{{- if or .Values.archive.secretName .Values.jetstream.secretName }}
- name: voter-secrets # a voter fetches them itself; every kubelet could read a Secret that the pod names
  emptyDir: {medium: Memory}
{{- end }}
{{- if .Values.clustermesh.secretName }}
- name: clustermesh
  secret:
    secretName: {{ .Values.clustermesh.secretName }}
    optional: true # the Secret may be created later
{{- end }}
{{- if hasPrefix "/" .Values.archive.url }}
- name: archive
  {{- if .Values.archive.claimName }}
  persistentVolumeClaim:
    claimName: {{ .Values.archive.claimName }}
  {{- else if include "varve.archiveParent" . }}
  hostPath:
    path: {{ include "varve.archiveParent" . }}
    type: DirectoryOrCreate
  {{- else }}
  hostPath:
    path: {{ .Values.archive.url }}
    type: Directory
  {{- end }}
{{- end }}
- name: token
  projected:
    sources:
    - serviceAccountToken:
        path: token
        audience: varve.net
        expirationSeconds: 3600
{{- if .Values.ipMasqAgent.enabled }}
- name: ip-masq-agent
  configMap:
    name: {{ if .Values.ipMasqAgent.config }}varve-{{ end }}ip-masq-agent
    optional: true
    items:
    - {key: config, path: ip-masq-agent}
{{- end }}
{{- if .Values.groups.machines }}
- name: groups
  configMap:
    name: varve-groups
{{- end }}
{{- with .Values.hubble.ui.tls.secretName }}
- name: ui-tls
  secret:
    secretName: {{ . }}
    defaultMode: 0400
    optional: true # without it, the agent enforces the stored host firewall, and then fails
{{- end }}
{{- range .Values.extraHostPathMounts }}
- name: {{ .name }}
  hostPath:
    path: {{ quote .hostPath }}
    {{- with .hostPathType }}
    type: {{ . }}
    {{- end }}
{{- end }}
{{- with .Values.extraVolumes }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end }}

{{- define "varve.agentMounts" }}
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
{{- if eq (include "varve.dnsPolicy" .) "ClusterFirstWithHostNet" }}
- name: resolv-conf # for the time when the cluster's DNS does not run
  mountPath: /host/etc/resolv.conf
  readOnly: true
{{- end }}
{{- if and .Values.encryption.enabled (ne .Values.encryption.ipsec.keySource "certificates") }}
- name: ipsec
  mountPath: /etc/ipsec
  readOnly: true
{{- end }}
{{- if hasPrefix "/" .Values.archive.url }}
- name: archive
  {{- with include "varve.archiveParent" . }}
  mountPath: {{ . }}
  mountPropagation: HostToContainer
  {{- else }}
  mountPath: {{ .Values.archive.url }}
  {{- end }}
{{- end }}
{{- if or .Values.archive.secretName .Values.jetstream.secretName }}
- name: voter-secrets
  mountPath: /var/run/secrets/varve-voter
{{- end }}
{{- if .Values.clustermesh.secretName }}
- name: clustermesh
  mountPath: /etc/clustermesh
  readOnly: true
{{- end }}
{{- if .Values.ipMasqAgent.enabled }}
- name: ip-masq-agent
  mountPath: /etc/config
  readOnly: true
{{- end }}
{{- if .Values.groups.machines }}
- name: groups
  mountPath: /etc/groups
  readOnly: true
{{- end }}
{{- if .Values.hubble.ui.tls.secretName }}
- name: ui-tls
  mountPath: /etc/ui-tls
  readOnly: true
{{- end }}
{{- range .Values.extraHostPathMounts }}
{{- list (omit . "hostPath" "hostPathType") | toYaml | nindent 0 }}
{{- end }}
{{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 0 }}{{ end }}
{{- end }}
