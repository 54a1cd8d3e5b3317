# Values that work only together with others. If one of `values`, or a value below it, differs from its default,
# then all of `needs` must hold. There, "..." stands for any text. The templates and `varve migrate check` read this file.
- {values: [ipv4.enabled], needs: {ipv6.enabled: true}}
- {values: [routingMode], needs: {encryption.enabled: false}} # encrypted packets use the tunnel
- {values: [autoDirectNodeRoutes], needs: {routingMode: native}}
- {values: [encryption.nodeEncryption, encryption.strictMode], needs: {encryption.enabled: true}}
- {values: [encryption.nodeEncryptionExemptPorts], needs: {encryption.nodeEncryption: true}}
- {values: [encryption.ipsec.keySource], needs: {encryption.enabled: true}}
- {values: [cni.chainingMode, flannel.masterDevice, manageExistingContainers], needs: {encryption.enabled: false}} # another network carries their packets
- {values: [bpf.masquerade, loadBalancer.algorithm, loadBalancer.mode, kubeProxyReplacementHealthzBindAddr, l2announcements], needs: {kubeProxyReplacement: true}}
- {values: [bgpControlPlane.secretsNamespace], needs: {bgpControlPlane.enabled: true}}
- {values: [loadBalancer.mode], needs: {bpf.datapathMode: veth}}
- {values: [bandwidthManager.bbrHostNamespaceOnly], needs: {bandwidthManager.bbr: true}}
- {values: [maglev], needs: {loadBalancer.algorithm: maglev}}
- {values: [cni.chainingMode], needs: {ipam.mode: cluster-pool}}
- {values: [ipvlan], needs: {bpf.datapathMode: ipvlan}}
- values: [bpf.datapathMode]
  needs:
    ipvlan.masterDevice: ...
    routingMode: native
    bpf.masquerade: true
    l7Proxy: false
    enableIPv4BIGTCP: false
    enableIPv6BIGTCP: false
    sockops.enabled: false
    manageExistingContainers: false
    cni.chainingMode: none
    flannel.masterDevice: ""
- {values: [ipMasqAgent.config], needs: {ipMasqAgent.enabled: true}}
- {values: [archive.interval, archive.flowsMaxAge, archive.parquet], needs: {archive.url: ...}}
- {values: [archive.claimName], needs: {archive.url: /...}}
- {values: [jetstream.secretName, jetstream.subject], needs: {jetstream.url: ...}}
- {values: [hubble.record], needs: {hubble.enabled: true}}
- {values: [hubble.ui.port, hubble.ui.tls], needs: {hubble.ui.enabled: true}}
- {values: [hubble.metrics.enabled, prometheus.metricsService, prometheus.serviceMonitor.enabled], needs: {prometheus.enabled: true}}
- {values: [prometheus.serviceMonitor], needs: {prometheus.serviceMonitor.enabled: true}}
- {values: [logOptions.level], needs: {debug.enabled: false}}
- {values: [initResources], needs: {bpf.autoMount.enabled: true}}
- {values: [uninstall.deleteHistory], needs: {uninstall.cleanup: true}}
- {values: [dnsProxy], needs: {l7Proxy: true}}

# A release has accepted these without what they need, so they get only a warning.
- {values: [k8sServicePort], needs: {k8sServiceHost: ...}, warn: true}
- {values: [ipam.operator], needs: {ipam.mode: cluster-pool}, warn: true}
- {values: [encryption.ipsec], needs: {encryption.enabled: true}, warn: true}
