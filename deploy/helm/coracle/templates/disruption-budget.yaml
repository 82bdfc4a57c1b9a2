{{- $labels := include "coracle.labels" (list . "node") -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "coracle.name" . }}
  labels: {{- $labels | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $labels | nindent 6 }}
