{{- /* With --reuse-values, Helm takes the defaults of the installed chart. These values are missing in those of a release. */}}
{{- define "varve.defaults" }}
{{- $newer := list
  (list .Values "archive" (dict "url" "" "secretName" "" "claimName" ""))
  (list .Values "operator" (dict "unmanagedPodWatcher" (dict "restart" true)))
  (list .Values "uninstall" (dict "cleanup" true "deleteHistory" false))
  (list .Values.clustermesh "mcsapi" (dict "enabled" false))
  (list .Values.dnsProxy "healthPort" 9967)
}}
{{- range $newer }}
{{- $in := index . 0 }}{{ $key := index . 1 }}{{ $default := index . 2 }}
{{- if not (hasKey $in $key) }}{{ $_ := set $in $key $default }}
{{- else if kindIs "map" $default }}
{{- range $name, $value := $default }}{{ if not (hasKey (get $in $key) $name) }}{{ $_ := set (get $in $key) $name $value }}{{ end }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
