{{- if include "coracle.enabled" . }}
{{- range $component, $own := dict "node" .Values.serviceAccount "backup" .Values.backup.serviceAccount }}
{{- if ($own).create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "coracle.serviceAccount" (list $ $component) | quote }}
  {{- include "coracle.metadata" (list $ $component $own) | nindent 2 }}
# No pod talks to Kubernetes. EKS mounts the token for a role by itself.
automountServiceAccountToken: false
{{- end }}
{{- end }}
{{- end }}
