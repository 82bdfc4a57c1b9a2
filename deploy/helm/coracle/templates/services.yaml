{{- if include "coracle.enabled" . }}
{{- $selector := include "coracle.selector" (list . "node") -}}
# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "coracle.name" . }}
  {{- include "coracle.metadata" (list . "node" .Values.service) | nindent 2 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- $selector | nindent 4 }}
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
  {{- include "coracle.metadata" (list . "node" dict) | nindent 2 }}
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- $selector | nindent 4 }}
  ports:
    - name: client
      port: {{ int .Values.ports.client }}
    - name: admin
      port: {{ int .Values.ports.admin }}
{{- end }}
