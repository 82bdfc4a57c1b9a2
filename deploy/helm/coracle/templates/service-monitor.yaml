{{- if and (include "coracle.enabled" .) ((.Values.metrics).serviceMonitor).enabled }}
{{- $monitor := .Values.metrics.serviceMonitor }}
{{- $name := include "coracle.name" . -}}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- with $monitor.namespace }}
  namespace: {{ quote . }}
  {{- end }}
  {{- include "coracle.metadata" (list . "node" $monitor) | nindent 2 }}
spec:
  namespaceSelector:
    matchNames: [{{ quote .Release.Namespace }}]
  selector:
    matchLabels: {{- include "coracle.selector" (list . "node") | nindent 6 }}
  {{- with $monitor.podTargetLabels }}
  podTargetLabels: {{- toYaml . | nindent 4 }}
  {{- end }}
  endpoints:
    # Only the headless service has this port, and it also lists pods that are not ready.
    - port: admin
      path: /metrics
      {{- range $key := list "interval" "scrapeTimeout" "honorLabels" "metricRelabelings" }}
      {{- with get $monitor $key }}{{ dict $key . | toYaml | nindent 6 }}{{ end }}
      {{- end }}
      {{- $tls := $monitor.tlsConfig | default dict | deepCopy }}
      {{- if .Values.tls.secret }}
      {{- /* Prometheus dials addresses, which the certificate does not have. */}}
      {{- $host := printf "%s-%d.%s" $name (int .Values.firstId) (include "coracle.domain" .) }}
      {{- $_ := set $tls "serverName" ($tls.serverName | default $host) }}
      {{- if not (or $tls.ca $tls.caFile) }}
      {{- range $kind, $it := include "coracle.trust" . | fromYamlArray | first }}
      {{- $_ := set $tls "ca" (dict $kind (dict "name" $it.name "key" (first $it.items).key)) }}
      {{- end }}
      {{- end }}
      {{- end }}
      {{- with $tls }}
      scheme: https
      tlsConfig: {{- toYaml . | nindent 8 }}
      {{- end }}
      relabelings:
        # The alerts need one job for each cluster, with a name that starts with `coracle`.
        - action: replace
          targetLabel: job
          replacement: {{ include "coracle.job" . }}
        # A pod keeps its name, but not its address.
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
        {{- with $monitor.relabelings }}{{ toYaml . | nindent 8 }}{{ end }}
{{- end }}
