{{/*
Security contexts. Helm deletes a key that is set to null, so only `valuesVersion` tells a removed
field from the values of 0.4.0, which lack all of them. Those get the fields that the installed
StatefulSet has, because Helm forgets a null at the next upgrade with --reuse-values.
*/}}

{{/* Takes the root and the seccomp profile that the pod has unless the values name one. */}}
{{- define "coracle.podSecurityContext" -}}
{{- $root := first . -}}
{{- $base := dict -}}
{{- if not $root.Values.valuesVersion -}}
  {{- $base = dict "runAsNonRoot" true "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001
    "fsGroupChangePolicy" "OnRootMismatch" -}}
  {{- with (include "coracle.installed" $root | fromJson).template -}}
    {{- $base = .spec.securityContext | default dict -}}
  {{- end -}}
{{- end -}}
{{- $_ := set $base "seccompProfile" (last .) -}}
{{- include "coracle.context" (list $base $root.Values.podSecurityContext) -}}
{{- end }}

{{- define "coracle.securityContext" -}}
{{- $base := dict -}}
{{- if not .Values.valuesVersion -}}
  {{- $base = include "coracle.unprivileged" . | fromYaml -}}
  {{- with (include "coracle.installed" . | fromJson).template -}}
    {{- range .spec.containers -}}
      {{- if eq .name "node" }}{{ $base = .securityContext | default dict }}{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- include "coracle.context" (list $base .Values.securityContext) -}}
{{- end }}

{{- define "coracle.unprivileged" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end }}

{{/* Takes a security context, and the values that change it. */}}
{{- define "coracle.context" -}}
{{- $context := first . -}}
{{- range $key, $value := last . -}}
  {{- if kindIs "invalid" $value -}}
    {{- $_ := unset $context $key -}}
  {{- else if eq $key "capabilities" -}}
    {{- $_ := set $context $key (mergeOverwrite ($context.capabilities | default dict) $value) -}}
  {{- else -}}
    {{- $_ := set $context $key $value -}}
  {{- end -}}
{{- end -}}
{{- if not (dig "enabled" true $context) -}}
  {{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
{{- end -}}
{{- omit $context "enabled" | toYaml -}}
{{- end }}
