{{- if and (include "coracle.enabled" .) ((.Values.metrics).prometheusRule).enabled }}
{{- $rule := .Values.metrics.prometheusRule }}
{{- $groups := (.Files.Get "files/alerts.yml" | fromYaml).groups }}
{{- if (.Values.metrics.serviceMonitor).enabled }}
{{- /* Without a target there is no `up`, so all other alerts are silent. */}}
{{- $job := include "coracle.job" . }}
{{- $summary := printf "Prometheus scrapes no node of %s. Check its pods and its ServiceMonitor." $job }}
{{- $absent := dict "alert" "CoracleNotScraped" "expr" (printf "absent(up{job=%q})" $job) "for" "5m" "labels" (dict "severity" "critical") "annotations" (dict "summary" $summary) }}
{{- $groups = append $groups (dict "name" "coracle-job" "rules" (list $absent)) }}
{{- end }}
{{- with $rule.rules }}
{{- $groups = append $groups (dict "name" "coracle-extra" "rules" .) }}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "coracle.name" . }}
  {{- with $rule.namespace }}
  namespace: {{ quote . }}
  {{- end }}
  {{- include "coracle.metadata" (list . "node" $rule) | nindent 2 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
