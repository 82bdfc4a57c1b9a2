{{/* The name of the cluster, and the start of all other names, which may have 52 characters. */}}
{{- define "coracle.name" -}}
{{- $name := .Release.Name -}}
{{- if not (contains "coracle" $name) }}{{ $name = printf "%s-coracle" $name }}{{ end -}}
{{- $name | trunc 44 | trimSuffix "-" -}}
{{- end }}

{{/* Takes the root and a component. These labels never change, as selectors and claims must not. */}}
{{- define "coracle.labels" -}}
app.kubernetes.io/name: coracle
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* What follows the name of a pod in its DNS name. */}}
{{- define "coracle.domain" -}}
{{ include "coracle.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The client ports of the first three pods, which every cluster has. */}}
{{- define "coracle.endpoints" -}}
{{- $all := list -}}
{{- range until 3 -}}
{{- $pod := printf "%s-%d" (include "coracle.name" $) (add $.Values.firstId .) -}}
{{- $port := int $.Values.ports.client -}}
{{- $all = append $all (printf "%s.%s:%d" $pod (include "coracle.domain" $) $port) -}}
{{- end -}}
{{- join "," $all -}}
{{- end }}

{{- define "coracle.authSecret" -}}
{{ .Values.auth.secret | default (printf "%s-auth" (include "coracle.name" .)) }}
{{- end }}

{{/* What all pods have. */}}
{{- define "coracle.pod" -}}
automountServiceAccountToken: false
# Their variables, such as CORACLE_PORT, would collide with settings.
enableServiceLinks: false
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What all containers have. */}}
{{- define "coracle.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* The user of the image. */}}
{{- define "coracle.user" -}}
runAsNonRoot: true
runAsUser: 10001
runAsGroup: 10001
fsGroup: 10001
# Otherwise each start would open all files to the group.
fsGroupChangePolicy: OnRootMismatch
{{- end }}

{{/* The variables by which a Job reaches the first nodes. */}}
{{- define "coracle.jobEnv" -}}
- name: CORACLE_ENDPOINTS
  value: {{ include "coracle.endpoints" . | quote }}
- name: CORACLE_REQUIREPASS_FILE
  value: /etc/coracle/password
{{- if .Values.tls.secret }}
- name: CORACLE_CACERT
  value: /etc/coracle/ca.crt
{{- end }}
{{- end }}

{{/* Takes the root and the Secret with a password. A Job gets no secret of the nodes. */}}
{{- define "coracle.jobSecrets" -}}
- name: secrets
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ last . | quote }}
          items: [{key: password, path: password}]
      {{- if (first .).Values.tls.secret }}
      {{- include "coracle.trust" (first .) | nindent 6 }}
      {{- end }}
{{- end }}

{{/* The source of ca.crt in a projected volume. An upgrade with --reuse-values may lack `trust`. */}}
{{- define "coracle.trust" -}}
{{- $trust := .Values.tls.trust | default dict -}}
{{- if and $trust.configMap $trust.secret -}}
{{- fail "the CAs need one source: set either tls.trust.configMap or tls.trust.secret" -}}
{{- end -}}
- {{ empty $trust.configMap | ternary "secret" "configMap" }}:
    name: {{ coalesce $trust.configMap $trust.secret .Values.tls.secret | quote }}
    items: [{key: {{ $trust.key | default "ca.crt" | quote }}, path: ca.crt}]
{{- end }}
