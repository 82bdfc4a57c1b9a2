{{- if and (include "coracle.enabled" .) ((.Values.metrics).prometheusRule).enabled }}
{{- $rule := .Values.metrics.prometheusRule }}
{{- $groups := (.Files.Get "files/alerts.yml" | fromYaml).groups }}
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
