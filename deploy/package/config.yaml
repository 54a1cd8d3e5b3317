# Settings of varve's agent and of its DNS proxy. Each key is a flag of `varve agent`; see `man varve-agent`.
# Without any, the machine is a cluster of one. After a change: systemctl restart varve-agent

# To join a cluster, use the two values that `varve token create` prints on one of its nodes.
#join: 192.0.2.1
#token: TOKEN

# Install the CNI plugin for podman, containerd or CRI-O, beside their other networks.
#cni: true
#cni-exclusive: false

# Serve /metrics and /healthz, without authentication.
#prometheus-serve-addr: 127.0.0.1:9962
