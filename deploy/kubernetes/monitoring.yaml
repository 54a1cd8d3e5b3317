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
        varve.net/configuration: "4845a2e624a0b344"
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
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: grafana
  namespace: varve-monitoring
data:
  varve-cluster.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Now","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"All nodes of the cluster","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":4,"x":0,"y":1},"id":2,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(varve_nodes_all_num)","legendFormat":"","refId":"A"}],"title":"Nodes","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":4,"x":4,"y":1},"id":3,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(varve_build_info)","legendFormat":"","refId":"A"}],"title":"Nodes that answer","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":4,"x":8,"y":1},"id":4,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(varve_endpoint_state)","legendFormat":"","refId":"A"}],"title":"Containers","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":4,"x":12,"y":1},"id":5,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(varve_policy)","legendFormat":"","refId":"A"}],"title":"Policies","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Different sets of labels","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":4,"x":16,"y":1},"id":6,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max(varve_identity{type=\"cluster_local\"})","legendFormat":"","refId":"A"}],"title":"Identities","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"`varve status` on the node says why","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":4,"x":20,"y":1},"id":7,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(varve_health == 0) or vector(0)","legendFormat":"","refId":"A"}],"title":"Checks that fail","type":"stat"},{"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":8,"panels":[],"title":"Traffic","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"pps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":6},"id":9,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(varve_forward_count_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{instance}}","refId":"A"}],"title":"Forwarded packets","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"By reason; `varve ui` shows which containers","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"pps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":6},"id":10,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (reason) (rate(varve_drop_count_total{instance=~\"$instance\"}[5m])) \u003e 0 or vector(0)","legendFormat":"{{reason}}","refId":"A"}],"title":"Dropped packets","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":14},"id":11,"panels":[],"title":"The log","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":15},"id":12,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (outcome) (rate(varve_log_append_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{outcome}}","refId":"A"}],"title":"Events","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":15},"id":13,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(varve_log_commit_seconds_bucket{instance=~\"$instance\"}[5m]))) \u003e= 0 or histogram_quantile(0.5, sum by (le) (varve_log_commit_seconds_bucket{instance=~\"$instance\"}))","legendFormat":"half","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(varve_log_commit_seconds_bucket{instance=~\"$instance\"}[5m]))) \u003e= 0 or histogram_quantile(0.99, sum by (le) (varve_log_commit_seconds_bucket{instance=~\"$instance\"}))","legendFormat":"99 of 100","refId":"B"}],"title":"Time to record an event","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Newest revision of all nodes minus the node's own","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":15},"id":14,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"scalar(max(varve_log_revision)) - varve_log_revision{instance=~\"$instance\"}","legendFormat":"{{instance}}","refId":"A"}],"title":"Events that nodes are behind","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(varve_build_info, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / cluster","uid":"varve-cluster","version":1}
  varve-dns.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Questions","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":1},"id":2,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (rule) (rate(varve_policy_l7_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{rule}}","refId":"A"}],"title":"Verdicts of policy","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":1},"id":3,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(varve_proxy_upstream_reply_seconds_bucket{instance=~\"$instance\"}[5m])))","legendFormat":"half","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(varve_proxy_upstream_reply_seconds_bucket{instance=~\"$instance\"}[5m])))","legendFormat":"99 of 100","refId":"B"}],"title":"Time until a server answered","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":1},"id":4,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(varve_proxy_datapath_update_seconds_bucket{instance=~\"$instance\"}[5m])))","legendFormat":"half","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(varve_proxy_datapath_update_seconds_bucket{instance=~\"$instance\"}[5m])))","legendFormat":"99 of 100","refId":"B"}],"title":"Time from then until the container got the answer","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":9},"id":5,"panels":[],"title":"Names","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":10},"id":6,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(varve_fqdn_active_names{instance=~\"$instance\"})","legendFormat":"names","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(varve_fqdn_active_ips{instance=~\"$instance\"})","legendFormat":"addresses","refId":"B"}],"title":"Known","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":10},"id":7,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(varve_fqdn_gc_deletions_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{instance}}","refId":"A"}],"title":"Removed addresses","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":10},"id":8,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(varve_proxy_datapath_update_timeout_total{instance=~\"$instance\"}[5m]))","legendFormat":"late {{instance}}","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(varve_fqdn_over_share_total{instance=~\"$instance\"}[5m]))","legendFormat":"over share {{instance}}","refId":"B"}],"title":"Answers that came too late or were refused","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(varve_fqdn_active_names, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / DNS","uid":"varve-dns","version":1}
  varve-flows.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Flows and drops","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Needs the setting hubble-metrics","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":1},"id":2,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, verdict) (rate(hubble_flows_processed_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{source_namespace}} {{verdict}}","refId":"A"}],"title":"Flows by namespace","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"With denied requests and refused names; `varve ui` shows why","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":1},"id":3,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload, destination_namespace, destination_workload, reason) (rate(hubble_drop_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}} to {{destination_namespace}}/{{destination_workload}}: {{reason}}","refId":"A"}],"title":"Drops by workload","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Choose fewer labels if this is not 0","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":1},"id":4,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (metric) (rate(varve_flow_metrics_overflow_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{metric}}","refId":"A"}],"title":"Events above the limit of series","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":9},"id":5,"panels":[],"title":"DNS","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":10},"id":6,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload) (rate(hubble_dns_queries_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}}","refId":"A"}],"title":"Questions","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":10},"id":7,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload) (rate(hubble_dns_queries_total{instance=~\"$instance\",rcode=\"Policy denied\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}}","refId":"A"}],"title":"Refused by policy","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"By the workload that got them","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":10},"id":8,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (destination_namespace, destination_workload, rcode) (rate(hubble_dns_responses_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{destination_namespace}}/{{destination_workload}}: {{rcode}}","refId":"A"}],"title":"Answers","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":18},"id":9,"panels":[],"title":"HTTP","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":19},"id":10,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (destination_namespace, destination_workload) (rate(hubble_http_requests_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{destination_namespace}}/{{destination_workload}}","refId":"A"}],"title":"Requests","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Status 403 and 5xx","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":19},"id":11,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (destination_namespace, destination_workload, status) (rate(hubble_http_requests_total{instance=~\"$instance\",status=~\"403|5..\"}[5m])))","legendFormat":"{{destination_namespace}}/{{destination_workload}}: {{status}}","refId":"A"}],"title":"Denied and failed requests","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":19},"id":12,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, histogram_quantile(0.99, sum by (le, destination_namespace, destination_workload) (rate(hubble_http_request_duration_seconds_bucket{instance=~\"$instance\"}[5m]))))","legendFormat":"{{destination_namespace}}/{{destination_workload}}","refId":"A"}],"title":"Time until the response, 99 of 100","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(varve_flow_metrics_overflow_total, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / flows","uid":"varve-flows","version":1}
  varve-home.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Without the Helm value prometheus.enabled=true, all dashboards are empty","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":8,"x":0,"y":1},"id":2,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(up{job=\"varve-agent\"}) or vector(0)","legendFormat":"","refId":"A"}],"title":"Agents with metrics","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":8,"x":8,"y":1},"id":3,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count(up{job=\"varve-agent\"} == 0) or vector(0)","legendFormat":"","refId":"A"}],"title":"Agents without metrics","type":"stat"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":4,"w":8,"x":16,"y":1},"id":4,"options":{"colorMode":"none","graphMode":"area","reduceOptions":{"calcs":["lastNotNull"]}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum(up{job=\"dns-proxy\"}) or vector(0)","legendFormat":"","refId":"A"}],"title":"DNS proxies with metrics (prometheus.metricsService=true)","type":"stat"},{"gridPos":{"h":1,"w":24,"x":0,"y":5},"id":5,"panels":[],"title":"Alerts","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Prometheus has the details at http://localhost:9090/alerts","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":24,"x":0,"y":6},"id":6,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"count by (alertname) (ALERTS{alertstate=\"firing\"})","legendFormat":"{{alertname}}","refId":"A"}],"title":"Firing","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(up, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / home","uid":"varve-home","version":1}
  varve-node.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Health","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"1: holds, 0: fails","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":1},"id":2,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"min by (check) (varve_health{instance=~\"$instance\"})","legendFormat":"{{check}}","refId":"A"}],"title":"Checks","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":1},"id":3,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (endpoint_state) (varve_endpoint_state{instance=~\"$instance\"})","legendFormat":"{{endpoint_state}}","refId":"A"}],"title":"Containers by state","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":9},"id":4,"panels":[],"title":"Datapath","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":0,"y":10},"id":5,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (direction) (rate(varve_forward_bytes_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{direction}}","refId":"A"}],"title":"Forwarded bytes","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":6,"y":10},"id":6,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (map_name) (varve_bpf_map_pressure{instance=~\"$instance\"})","legendFormat":"{{map_name}}","refId":"A"}],"title":"How full BPF maps are","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":12,"y":10},"id":7,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"max by (type) (varve_nat_port_pressure{instance=~\"$instance\"})","legendFormat":"{{type}}","refId":"A"}],"title":"Source ports taken for one destination","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":6,"x":18,"y":10},"id":8,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (map_name, operation) (rate(varve_bpf_map_ops_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{map_name}} {{operation}}","refId":"A"}],"title":"Rows written","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":18},"id":9,"panels":[],"title":"Kernel and log agree","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":19},"id":10,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (instance) (rate(varve_nodes_all_datapath_validations_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{instance}}","refId":"A"}],"title":"Comparisons","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":19},"id":11,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (map_name) (increase(varve_map_drift_repaired_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{map_name}}","refId":"A"}],"title":"Rows that others changed, and that were repaired","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":19},"id":12,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (digest) (increase(varve_digest_mismatch_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{digest}}","refId":"A"}],"title":"Digests that did not match","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":27},"id":13,"panels":[],"title":"The agent","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":28},"id":14,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"process_resident_memory_bytes{instance=~\"$instance\"} and on (instance) varve_build_info","legendFormat":"{{instance}}","refId":"A"}],"title":"Memory","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"percentunit"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":28},"id":15,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"rate(process_cpu_seconds_total{instance=~\"$instance\"}[5m]) and on (instance) varve_build_info","legendFormat":"{{instance}}","refId":"A"}],"title":"Processor","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"bytes"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":28},"id":16,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"varve_log_history_bytes{instance=~\"$instance\"}","legendFormat":"history {{instance}}","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"varve_flow_store_bytes{instance=~\"$instance\"}","legendFormat":"flows {{instance}}","refId":"B"}],"title":"History and flow record","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(varve_build_info, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / node","uid":"varve-node","version":1}
  varve-policy.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Changes","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":1},"id":2,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.5, sum by (le) (rate(varve_policy_implementation_delay_bucket{instance=~\"$instance\"}[5m]))) \u003e= 0 or histogram_quantile(0.5, sum by (le) (varve_policy_implementation_delay_bucket{instance=~\"$instance\"}))","legendFormat":"half","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(varve_policy_implementation_delay_bucket{instance=~\"$instance\"}[5m]))) \u003e= 0 or histogram_quantile(0.99, sum by (le) (varve_policy_implementation_delay_bucket{instance=~\"$instance\"}))","legendFormat":"99 of 100","refId":"B"}],"title":"Time until a change is in force","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"s"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":1},"id":3,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(varve_endpoint_regeneration_time_stats_seconds_bucket{instance=~\"$instance\",scope=\"policyCalculation\"}[5m]))) \u003e= 0 or histogram_quantile(0.99, sum by (le) (varve_endpoint_regeneration_time_stats_seconds_bucket{instance=~\"$instance\",scope=\"policyCalculation\"}))","legendFormat":"compute","refId":"A"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"histogram_quantile(0.99, sum by (le) (rate(varve_endpoint_regeneration_time_stats_seconds_bucket{instance=~\"$instance\",scope=\"mapSync\"}[5m]))) \u003e= 0 or histogram_quantile(0.99, sum by (le) (varve_endpoint_regeneration_time_stats_seconds_bucket{instance=~\"$instance\",scope=\"mapSync\"}))","legendFormat":"write","refId":"B"}],"title":"Time to compute and to write","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Its revision in the log","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":""},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":1},"id":4,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"varve_policy_max_revision{instance=~\"$instance\"}","legendFormat":"{{instance}}","refId":"A"}],"title":"Last change in force","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":9},"id":5,"panels":[],"title":"Verdicts","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"pps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":10},"id":6,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (reason, direction) (rate(varve_drop_count_total{instance=~\"$instance\",reason=~\"policy .*\"}[5m]))","legendFormat":"{{reason}}, {{direction}}","refId":"A"}],"title":"Dropped by policy","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":10},"id":7,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (reason, direction) (rate(varve_policy_audit_count_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{reason}}, {{direction}}","refId":"A"}],"title":"Allowed only because of audit mode","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(varve_build_info, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / policy","uid":"varve-policy","version":1}
  varve-traffic.json: |
    {"editable":true,"links":[{"asDropdown":true,"tags":["varve"],"title":"varve","type":"dashboards"}],"panels":[{"gridPos":{"h":1,"w":24,"x":0,"y":0},"id":1,"panels":[],"title":"Top talkers","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":0,"y":1},"id":2,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload, destination_namespace, destination_workload) (rate(varve_traffic_bytes_total{instance=~\"$instance\",direction=\"sent\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}} to {{destination_namespace}}/{{destination_workload}}","refId":"A"}],"title":"Bytes that clients send","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":8,"y":1},"id":3,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload, destination_namespace, destination_workload) (rate(varve_traffic_bytes_total{instance=~\"$instance\",direction=\"received\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}} to {{destination_namespace}}/{{destination_workload}}","refId":"A"}],"title":"Bytes that clients receive","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"In both directions","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"pps"},"overrides":[]},"gridPos":{"h":8,"w":8,"x":16,"y":1},"id":4,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload, destination_namespace, destination_workload) (rate(varve_traffic_packets_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}} to {{destination_namespace}}/{{destination_workload}}","refId":"A"}],"title":"Packets","type":"timeseries"},{"gridPos":{"h":1,"w":24,"x":0,"y":9},"id":5,"panels":[],"title":"Zones and stalls","type":"row"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"Needs nodes with zones","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"Bps"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":0,"y":10},"id":6,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"sum by (from_zone, to_zone) (rate(varve_traffic_zone_bytes_total{instance=~\"$instance\"}[5m]))","legendFormat":"{{from_zone}} to {{to_zone}}","refId":"A"}],"title":"Bytes by zones","type":"timeseries"},{"datasource":{"type":"prometheus","uid":"${datasource}"},"description":"`varve audit outages` says why","fieldConfig":{"defaults":{"custom":{"fillOpacity":8,"lineWidth":1},"min":0,"unit":"ops"},"overrides":[]},"gridPos":{"h":8,"w":12,"x":12,"y":10},"id":7,"options":{"legend":{"displayMode":"list","placement":"bottom"},"tooltip":{"mode":"multi","sort":"desc"}},"targets":[{"datasource":{"type":"prometheus","uid":"${datasource}"},"expr":"topk(10, sum by (source_namespace, source_workload, destination_namespace, destination_workload) (rate(varve_traffic_stalls_total{instance=~\"$instance\"}[5m])))","legendFormat":"{{source_namespace}}/{{source_workload}} to {{destination_namespace}}/{{destination_workload}}","refId":"A"}],"title":"Connections that stall","type":"timeseries"}],"refresh":"30s","schemaVersion":39,"tags":["varve"],"templating":{"list":[{"label":"Prometheus","name":"datasource","query":"prometheus","type":"datasource"},{"allValue":".*","current":{"text":"All","value":"$__all"},"datasource":{"type":"prometheus","uid":"${datasource}"},"includeAll":true,"label":"Node","multi":true,"name":"instance","query":"label_values(varve_flow_store_bytes, instance)","refresh":2,"sort":1,"type":"query"}]},"time":{"from":"now-3h","to":"now"},"title":"varve / traffic","uid":"varve-traffic","version":1}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: prometheus
  namespace: varve-monitoring
data:
  prometheus.yml: |
    global:
      scrape_interval: 15s
      evaluation_interval: 15s
    rule_files: [/etc/prometheus/*.rules.yaml]
    scrape_configs:
    - job_name: varve-agent
      kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [kube-system]}
        selectors: [{role: pod, label: k8s-app=varve}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_container_name], regex: agent, action: keep}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: instance}
      # The port is that of the annotation, or 9962.
      - {target_label: __tmp_port, replacement: "9962"}
      - {source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_port], regex: (.+), target_label: __tmp_port}
      - {source_labels: [__meta_kubernetes_pod_ip, __tmp_port], regex: "([^:]+);(.+)", replacement: "$1:$2", target_label: __address__}
      - {source_labels: [__meta_kubernetes_pod_ip, __tmp_port], regex: "(.*:.*);(.+)", replacement: "[$1]:$2", target_label: __address__}
    # The proxies' metrics are optional. This name lacks "varve", so that VarveAgentDown does not fire for them.
    - job_name: dns-proxy
      kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [kube-system]}
        selectors: [{role: pod, label: k8s-app=varve-dns-proxy}]
      relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_node_name], replacement: $1/dns-proxy, target_label: instance}
      - {source_labels: [__meta_kubernetes_pod_ip], regex: "([^:]+)", replacement: "$1:9967", target_label: __address__}
      - {source_labels: [__meta_kubernetes_pod_ip], regex: "(.*:.*)", replacement: "[$1]:9967", target_label: __address__}
  setup.rules.yaml: |
    groups:
    - name: varve-setup
      rules:
      - alert: VarveNoMetrics
        expr: absent(up{job="varve-agent"} == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No agent of varve serves metrics: set the Helm value prometheus.enabled=true"
          description: "By default, agents serve them only at 127.0.0.1. Prometheus looks for agents in the namespace kube-system."
          runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvenometrics
  varve.rules.yaml: |
    # Alerts for varve. docs/alerts.md explains each of them, and what to do.
    groups:
        - name: varve
          rules:
            - alert: VarveAgentDown
              expr: up{job=~".*varve.*"} == 0
              for: 5m
              labels: {severity: critical}
              annotations:
                summary: "No agent answers at {{ $labels.instance }}"
                description: "Existing containers and policies still work. But new containers are not connected, and changes of policies are not in force there."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveagentdown
            - alert: VarveCheckFailing
              expr: varve_health{check!="nodes",check!="apiserver"} == 0
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "Check {{ $labels.check }} fails at {{ $labels.instance }}"
                description: "`varve status` on the node says why."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvecheckfailing
            - alert: VarveNodesUnreachable
              expr: count(varve_health{check="nodes"} == 0) > 0
              for: 5m
              labels: {severity: critical}
              annotations:
                summary: "{{ $value }} nodes cannot reach the containers of another node"
                description: "`varve status` names the node and the likely cause."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvenodesunreachable
            - alert: VarveAPIServerUnreachable
              expr: varve_health{check="apiserver"} == 0
              for: 2m
              labels: {severity: critical}
              annotations:
                summary: "The agent at {{ $labels.instance }} cannot reach the Kubernetes API server"
                description: "Services and policies may be stale. `varve status` on the node names each address that it tries."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveapiserverunreachable
            - alert: VarvePolicyNotInForce
              expr: varve_log_apply_lag > 0 and varve_log_revision == varve_log_revision offset 1m
              for: 2m
              labels: {severity: critical}
              annotations:
                summary: "{{ $labels.instance }} enforces old policies"
                description: "The newest revision is not in force after more than a minute. The old tables stay in force."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvepolicynotinforce
            - alert: VarveAssertionViolated
              expr: |
                max by (job, assertion) (varve_assertion_state{state="violated"}) > 0
                  or max by (job, assertion) (increase(varve_assertion_violations_total[15m])) > 0
              for: 1m
              labels: {severity: critical}
              annotations:
                summary: "The assertion {{ $labels.assertion }} is violated, or was in the last 15 minutes"
                description: "`varve assertion check --since 1h` names the change, its author and its undo."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveassertionviolated
            - alert: VarveAssertionNotChecked
              expr: max by (job, assertion) (varve_assertion_state{state=~"unmatched|undecided"}) > 0
              for: 1h
              labels: {severity: warning}
              annotations:
                summary: "The assertion {{ $labels.assertion }} does not count as kept"
                description: "One of its ends matches nothing, or varve cannot decide it. `varve assertion check` says why."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveassertionnotchecked
            - alert: VarvePolicyNotAsWritten
              expr: max by (problem) (varve_kubernetes_findings{problem=~"reduced_policy|invalid_policy|too_large_policy|waiting_policy"}) > 0
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "{{ $value }} policies in Kubernetes are not in force as they are written: {{ $labels.problem }}"
                description: "`varve status` names them, and their events say why."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvepolicynotaswritten
            - alert: VarveServiceWithoutAddress
              expr: max(varve_lbipam_services_unsatisfied) > 0
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "{{ $value }} services of type LoadBalancer lack an address"
                description: "`varve status` names the first, and `varve service get` says why."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveservicewithoutaddress
            - alert: VarveNodeBehind
              expr: scalar(max(varve_log_revision)) - varve_log_revision > 100
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "{{ $labels.instance }} is {{ $value }} events behind the cluster"
                description: "The node cannot reach the others, or is too slow."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvenodebehind
            - alert: VarveDropsRising
              expr: |
                sum by (instance) (rate(varve_drop_count_total{reason=~"policy .*"}[5m])) > 1
                  and sum by (instance) (rate(varve_drop_count_total{reason=~"policy .*"}[5m]))
                    > 5 * sum by (instance) (rate(varve_drop_count_total{reason=~"policy .*"}[5m] offset 1h))
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "Policies drop {{ $value | humanize }} packets a second at {{ $labels.instance }}, far more than an hour ago"
                description: "`varve ui` shows which connections fail, since when, and whose change caused it."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvedropsrising
            - alert: VarveMapNearlyFull
              expr: varve_bpf_map_pressure{map_name!~"nat|nat_assured"} > 0.9
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "BPF map {{ $labels.map_name }} is {{ $value | humanizePercentage }} full at {{ $labels.instance }}"
                description: "The next large change may not fit, or new connections may be refused."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvemapnearlyfull
            - alert: VarveMapFull
              expr: increase(varve_bpf_map_ops_total{outcome="fail"}[10m]) > 0
              labels: {severity: critical}
              annotations:
                summary: "A change did not fit into BPF map {{ $labels.map_name }} at {{ $labels.instance }}"
                description: "The old tables stay in force."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvemapfull
            - alert: VarveNATNearlyFull
              expr: varve_bpf_map_pressure{map_name=~"nat|nat_assured"} >= 0.8
              for: 1m
              labels: {severity: warning}
              annotations:
                summary: "BPF map {{ $labels.map_name }} is {{ $value | humanizePercentage }} full at {{ $labels.instance }}"
                description: "When it is full, new connections can fail. Raise its size with --bpf-map-max nat=ENTRIES."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvenatnearlyfull
            - alert: VarveNATPortsNearlyGone
              expr: varve_nat_port_pressure >= 0.8
              for: 1m
              labels: {severity: warning}
              annotations:
                summary: "{{ $value | humanizePercentage }} of the source ports to one destination are taken at {{ $labels.instance }}"
                description: "`varve status` on the node names the destination."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvenatportsnearlygone
            - alert: VarveNATDrops
              expr: increase(varve_drop_count_total{reason="no free port for translation"}[5m]) > 0
              labels: {severity: critical}
              annotations:
                summary: "New connections get no source port at {{ $labels.instance }}"
                description: "`varve status` on the node names the destination, and `varve observe --verdict DROPPED` the clients."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvenatdrops
            - alert: VarveConntrackDrops
              expr: increase(varve_drop_count_total{reason="conntrack full"}[5m]) > 0
              labels: {severity: warning}
              annotations:
                summary: "New connections find no room in conntrack at {{ $labels.instance }}"
                description: "`varve status` on the node names the container that has used up its quota."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveconntrackdrops
            - alert: VarveKernelDiffers
              expr: increase(varve_digest_mismatch_total[15m]) > 0
              labels: {severity: critical}
              annotations:
                summary: "The {{ $labels.digest }} digest does not match at {{ $labels.instance }}"
                description: "The node's tables or state differ from those computed from the log."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvekerneldiffers
            - alert: VarveMapsChangedByOthers
              expr: increase(varve_map_drift_repaired_total[15m]) > 0
              labels: {severity: warning}
              annotations:
                summary: "Another program changed BPF map {{ $labels.map_name }} at {{ $labels.instance }}"
                description: "The agent has repaired the changes."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvemapschangedbyothers
            - alert: VarveEndpointsNotReady
              expr: sum by (instance, endpoint_state) (varve_endpoint_state{endpoint_state!="ready"}) > 0
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "{{ $value }} containers are {{ $labels.endpoint_state }} at {{ $labels.instance }}"
                description: "`varve endpoint list` names them."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveendpointsnotready
            - alert: VarveLogSlow
              expr: histogram_quantile(0.99, sum by (instance, le) (rate(varve_log_commit_seconds_bucket[5m]))) > 0.1
              for: 10m
              labels: {severity: warning}
              annotations:
                summary: "Events take {{ $value | humanizeDuration }} to be recorded at {{ $labels.instance }}"
                description: "The disk or the network to other voters is slow."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvelogslow
            - alert: VarveClockBehind
              expr: varve_log_clock_behind_seconds > 5
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind the log's time"
                description: "Until the clock has caught up, new events get the time of the last one."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveclockbehind
            - alert: VarveHistoryDamaged
              expr: varve_log_history_lost_revisions > 0
              labels: {severity: warning}
              annotations:
                summary: "{{ $value }} revisions cannot be read at {{ $labels.instance }}"
                description: "Nothing in force depends on them, but questions about that time cannot be answered."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvehistorydamaged
            - alert: VarveArchiveBehind
              expr: varve_archive_behind_seconds > 60
              for: 2m
              labels: {severity: warning}
              annotations:
                summary: "The archive lacks events of {{ $labels.instance }} that are {{ $value | humanizeDuration }} old"
                description: "If all machines are lost now, these events are lost with them."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvearchivebehind
            - alert: VarveJetStreamBehind
              expr: varve_jetstream_behind_seconds > 60
              for: 2m
              labels: {severity: warning}
              annotations:
                summary: "JetStream lacks events of {{ $labels.instance }} that are {{ $value | humanizeDuration }} old"
                description: "Its consumers do not see the newest changes. The cluster works as before."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvejetstreambehind
            - alert: VarveOutage
              expr: max by (job, in_namespace, kind) (varve_outages_open) > 0
              for: 1m
              labels: {severity: critical}
              annotations:
                summary: "Connections that worked before fail in namespace {{ $labels.in_namespace }} ({{ $labels.kind }})"
                description: "For the cause, its author and the undo, run: varve audit outages{{ with $labels.in_namespace }} -n {{ . }}{{ end }}"
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveoutage
            - alert: VarveUpgradeEndsSoon
              expr: min by (job) (varve_upgrade_finish_timestamp_seconds) - time() < 86400
              for: 10m
              labels: {severity: warning}
              annotations:
                summary: "The leader finishes the upgrade within a day"
                description: "After that you cannot go back. Run: varve cluster upgrade"
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveupgradeendssoon
            - alert: VarveUpgradeUnfinished
              expr: max by (job) (varve_upgrade_unfinished) == 1 unless on (job) varve_upgrade_finish_timestamp_seconds
              for: 1d
              labels: {severity: warning}
              annotations:
                summary: "An upgrade is not finished, and will not finish by itself"
                description: "New features and corrections wait. Run: varve cluster upgrade"
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveupgradeunfinished
            - alert: VarveAddressWithoutOwner
              expr: max by (job) (varve_l2_addresses_without_owner) > 0
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "No node answers for {{ $value }} announced addresses"
                description: "Clients cannot reach these services. `varve status` names an address and the reason."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveaddresswithoutowner
            - alert: VarveAddressesFlapping
              expr: sum by (job) (changes(varve_l2_moves_total{cause="failure"}[30m])) > 3
              labels: {severity: warning}
              annotations:
                summary: "Announced addresses fail over again and again"
                description: "A node or its link fails repeatedly. Each move can break connections."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveaddressesflapping
            - alert: VarveBGPSessionDown
              expr: varve_bgp_control_plane_session_state == 0
              for: 3m
              labels: {severity: warning}
              annotations:
                summary: "{{ $labels.instance }} has no BGP session with {{ $labels.neighbor }}"
                description: "That router sends this node no traffic for services or containers."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvebgpsessiondown
            - alert: VarveUserCertificateExpiring
              expr: max by (job, name, role) (varve_user_certificate_expiration_timestamp_seconds) - time() < 7 * 86400
              for: 1d
              labels: {severity: warning}
              annotations:
                summary: "The certificate of {{ $labels.name }} expires in {{ $value | humanizeDuration }}"
                description: "Renew it with `varve certificate renew`, or revoke it."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveusercertificateexpiring
            - alert: VarveHistoryNearlyFull
              expr: varve_log_history_bytes > 0.8 * (varve_log_history_max_bytes > 0)
              for: 15m
              labels: {severity: info}
              annotations:
                summary: "{{ $labels.instance }} will soon delete its oldest events"
                description: "Make a copy of the history, or raise its limit."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvehistorynearlyfull
            - alert: VarveFlowsLost
              expr: rate(varve_events_lost_total[10m]) > 1
              for: 10m
              labels: {severity: info}
              annotations:
                summary: "{{ $labels.instance }} sees more flows than it can record"
                description: "The packets are still counted."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varveflowslost
            - alert: VarveDNSFailing
              expr: |
                sum by (instance) (rate(varve_proxy_upstream_reply_seconds_count{error!=""}[5m]))
                  > 0.1 * sum by (instance) (rate(varve_proxy_upstream_reply_seconds_count[5m]))
              for: 5m
              labels: {severity: warning}
              annotations:
                summary: "More than a tenth of DNS questions get no answer at {{ $labels.instance }}"
                description: "The DNS servers do not answer, or cannot be reached."
                runbook_url: https://github.com/varve-net/varve/blob/main/docs/alerts.md#varvednsfailing
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: provisioning
  namespace: varve-monitoring
data:
  dashboards.yaml: |
    apiVersion: 1
    providers:
    - {name: varve, type: file, options: {path: /etc/grafana/dashboards}}
  datasource.yaml: |
    apiVersion: 1
    datasources:
    - {name: Prometheus, uid: prometheus, type: prometheus, access: proxy, url: "http://127.0.0.1:9090", isDefault: true}
