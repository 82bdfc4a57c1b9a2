{{- if include "coracle.enabled" . }}
{{- $selector := include "coracle.selector" (list . "node") -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "coracle.name" . }}
  {{- include "coracle.metadata" (list . "node" dict) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
