{{- $labels := include "coracle.labels" (list . "node") -}}
# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "coracle.name" . }}
  labels: {{- $labels | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- $labels | nindent 4 }}
  ports:
    - name: client
      port: {{ int .Values.ports.client }}
      targetPort: client
    {{- if (.Values.sentinel).enabled }}
    - name: sentinel
      port: {{ int .Values.sentinel.port }}
      targetPort: sentinel
    {{- end }}
---
# Gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "coracle.name" . }}-nodes
  labels: {{- $labels | nindent 4 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- $labels | nindent 4 }}
  ports:
    - name: client
      port: {{ int .Values.ports.client }}
    - name: admin
      port: {{ int .Values.ports.admin }}
