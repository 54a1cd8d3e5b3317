# varve's image. `make image` builds it.
image:
  repository: ""
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The volume with the log and the flow record. It stays after `helm uninstall`.
storage:
  size: 10Gi
  className: ""

assertions:
  # A ConfigMap in this namespace. Each of its keys has manifests of assertions. Empty: none.
  configMap: ""

hubble:
  # Hubble Relay, such as hubble-relay.kube-system:80 or tls://hubble-relay.kube-system:443. Empty: no flows.
  address: ""
  # With tls://: a Secret in this namespace with ca.crt, and with tls.crt and tls.key if clientCertificate is set.
  secretName: ""
  clientCertificate: false
  serverName: ""
  dropEvents:
    # Give pods whose connections are dropped a Warning event with the cause. The recorder may then create and patch events.
    enabled: false

history:
  # Record the user behind each change. It installs an admission policy, which adds an annotation to changed objects.
  recordUsers: false

access:
  # RBAC decides who sees a namespace with `kubectl varve`. Only one release in a cluster can have this.
  enabled: false
  # The groups that may log in, such as system:authenticated.
  groups: []
  # Who has the role view, edit or admin in a namespace sees its connections.
  aggregateToView: true

webhook:
  # `kubectl apply` warns of connections that a change would cut. It needs flows; see docs/policy/warnings.md.
  enabled: false
  # The CA of the API server's client certificate for webhooks, in PEM. If set, only that may call.
  clientCA: ""

# Further flags of `varve recorder`, such as --archive=s3://BUCKET/PREFIX or --cluster-address=:4747.
extraArgs: []
# Secrets whose keys become environment variables, such as the credentials for S3.
envFromSecrets: []

serviceAccount:
  # Such as eks.amazonaws.com/role-arn, which gives the recorder an IAM role for its archive.
  annotations: {}

# The default request for memory is 384Mi, which queries about 5,000 pods need. Below a limit, it is 128Mi.
resources:
  requests: {cpu: 50m}
nodeSelector: {}
tolerations: []
