# Prometheus and Grafana for varve, with its alerts and dashboards; see docs/operations/monitoring.md.
#
#   kubectl apply -f monitoring.yaml
#   kubectl -n varve-monitoring port-forward deployment/monitoring 3000 9090
#
# varve must have the Helm value prometheus.enabled=true. Without it, there are no metrics.
#
# "make manifest" writes this file from hack/monitoring and internal/monitoring. Change those.
apiVersion: v1
kind: Namespace
metadata:
  name: varve-monitoring
  labels:
    pod-security.kubernetes.io/enforce: restricted
    pod-security.kubernetes.io/warn: restricted
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: varve-monitoring}
automountServiceAccountToken: false # only the container of Prometheus gets one
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: varve-monitoring, namespace: kube-system}
rules:
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: varve-monitoring, namespace: kube-system}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: varve-monitoring}
subjects:
- {kind: ServiceAccount, name: prometheus, namespace: varve-monitoring}
---
# Both programs listen only at 127.0.0.1 of this pod. So only users who may port-forward to it reach them.
apiVersion: apps/v1
kind: Deployment
metadata: {name: monitoring, namespace: varve-monitoring}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: varve-monitoring}
  template:
    metadata:
      labels: {app.kubernetes.io/name: varve-monitoring}
      annotations:
        varve.net/configuration: CHECKSUM
    spec:
      serviceAccountName: prometheus
      nodeSelector: {kubernetes.io/os: linux}
      securityContext:
        runAsNonRoot: true
        runAsGroup: 65534
        fsGroup: 65534
        seccompProfile: {type: RuntimeDefault}
      containers:
      - name: prometheus
        image: prom/prometheus:v3.5.0
        args:
        - --config.file=/etc/prometheus/prometheus.yml
        - --web.listen-address=127.0.0.1:9090
        - --storage.tsdb.path=/var/lib/prometheus
        - --storage.tsdb.retention.time=7d
        - --storage.tsdb.retention.size=2GB
        readinessProbe:
          exec: {command: [wget, -q, -O, /dev/null, "http://127.0.0.1:9090/-/ready"]}
          timeoutSeconds: 5
        resources:
          requests: {cpu: 100m, memory: 256Mi}
        securityContext:
          runAsUser: 65534
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: prometheus, mountPath: /etc/prometheus, readOnly: true}
        - {name: prometheus-data, mountPath: /var/lib/prometheus}
        - {name: token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
      - name: grafana
        image: grafana/grafana:12.3.1
        env:
        - {name: GF_SERVER_HTTP_ADDR, value: 127.0.0.1}
        - {name: GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH, value: /etc/grafana/dashboards/varve-home.json}
        # There is no account and no password. Visitors can only read.
        - {name: GF_SECURITY_DISABLE_INITIAL_ADMIN_CREATION, value: "true"}
        - {name: GF_AUTH_DISABLE_LOGIN_FORM, value: "true"}
        - {name: GF_AUTH_BASIC_ENABLED, value: "false"}
        - {name: GF_AUTH_ANONYMOUS_ENABLED, value: "true"}
        - {name: GF_AUTH_ANONYMOUS_ORG_ROLE, value: Viewer}
        # No requests to the Internet.
        - {name: GF_ANALYTICS_REPORTING_ENABLED, value: "false"}
        - {name: GF_ANALYTICS_CHECK_FOR_UPDATES, value: "false"}
        - {name: GF_ANALYTICS_CHECK_FOR_PLUGIN_UPDATES, value: "false"}
        - {name: GF_PLUGINS_PREINSTALL_DISABLED, value: "true"}
        - {name: GF_PLUGINS_PLUGIN_ADMIN_ENABLED, value: "false"}
        - {name: GF_PLUGINS_PUBLIC_KEY_RETRIEVAL_DISABLED, value: "true"}
        - {name: GF_NEWS_NEWS_FEED_ENABLED, value: "false"}
        - {name: GF_SECURITY_DISABLE_GRAVATAR, value: "true"}
        - {name: GF_SNAPSHOTS_EXTERNAL_ENABLED, value: "false"}
        readinessProbe:
          exec: {command: [wget, -q, -O, /dev/null, "http://127.0.0.1:3000/api/health"]}
          timeoutSeconds: 5
        resources:
          requests: {cpu: 50m, memory: 128Mi}
        securityContext:
          runAsUser: 472
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: dashboards, mountPath: /etc/grafana/dashboards, readOnly: true}
        - {name: provisioning, mountPath: /etc/grafana/provisioning/datasources/varve.yaml, subPath: datasource.yaml, readOnly: true}
        - {name: provisioning, mountPath: /etc/grafana/provisioning/dashboards/varve.yaml, subPath: dashboards.yaml, readOnly: true}
        - {name: grafana-data, mountPath: /var/lib/grafana}
        - {name: grafana-tmp, mountPath: /tmp}
      volumes:
      - {name: prometheus, configMap: {name: prometheus}}
      - {name: dashboards, configMap: {name: grafana}}
      - {name: provisioning, configMap: {name: provisioning}}
      - {name: prometheus-data, emptyDir: {}}
      - {name: grafana-data, emptyDir: {}}
      - {name: grafana-tmp, emptyDir: {}}
      - name: token
        projected:
          sources:
          - serviceAccountToken: {path: token}
          - configMap: {name: kube-root-ca.crt, items: [{key: ca.crt, path: ca.crt}]}
