{{/* Names and labels. Volumes are found by them, so their defaults never change. */}}

{{/* The name of the cluster, and the start of all other names, which may have 52 characters. */}}
{{- define "coracle.name" -}}
{{- .Values.fullnameOverride | default (include "coracle.defaultName" .) | trunc 44
  | trimSuffix "-" -}}
{{- end }}

{{/* Not from .Chart.Name: an alias changes that, and 0.4.0 has ignored aliases. */}}
{{- define "coracle.defaultName" -}}
{{- $app := .Values.nameOverride | default "coracle" -}}
{{- $name := .Release.Name -}}
{{- if not (contains $app $name) }}{{ $name = printf "%s-%s" $name $app }}{{ end -}}
{{- $name | trunc 44 | trimSuffix "-" -}}
{{- end }}

{{/* What tells the pods of two clusters in one release apart, whichever override names them. */}}
{{- define "coracle.app" -}}
{{- $name := include "coracle.name" . -}}
{{- $isDefault := eq $name (include "coracle.defaultName" .) -}}
{{- .Values.nameOverride | default (ternary "coracle" $name $isDefault) -}}
{{- end }}

{{/* Fails if another alias has the same name or selector. All charts share the table .Release. */}}
{{- define "coracle.reserveName" -}}
{{- range list "coracle.name" "coracle.app" -}}
  {{- $name := include . $ -}}
  {{- $key := printf "%s=%s" . $name -}}
  {{- with get $.Release $key -}}
    {{- $fix := "set nameOverride or fullnameOverride for the one that has no data yet" -}}
    {{- fail (printf "%s and %s are both named %s: %s" $.Chart.Name . $name $fix) -}}
  {{- end -}}
  {{- $_ := set $.Release $key $.Chart.Name -}}
{{- end -}}
{{- end }}

{{/* Takes the root, and `node` or `backup`. Empty if the values name no account for it. */}}
{{- define "coracle.serviceAccount" -}}
{{- $isBackup := eq (last .) "backup" -}}
{{- $own := ternary (first .).Values.backup (first .).Values $isBackup -}}
{{- $name := print (include "coracle.name" (first .)) (ternary "-backup" "" $isBackup) -}}
{{- with $own.serviceAccount }}{{ .name | default (ternary $name "" (not (empty .create))) }}{{ end -}}
{{- end }}

{{/* Takes the root and a component. Kubernetes refuses any change of a selector. */}}
{{- define "coracle.selector" -}}
app.kubernetes.io/name: {{ include "coracle.app" (first .) | toYaml }}
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{/* The labels and annotations of an object. Takes the root, a component, and its own values. */}}
{{- define "coracle.metadata" -}}
{{- $values := (first .).Values -}}
{{- $own := last . -}}
{{- $selector := include "coracle.selector" (initial .) | fromYaml -}}
{{- $labels := list $values.commonLabels $own.additionalLabels $own.extraLabels $own.labels -}}
labels: {{- include "coracle.texts" (append $labels $selector) | nindent 2 }}
{{- with include "coracle.texts" (list $values.commonAnnotations $own.annotations) }}
annotations: {{- nindent 2 . }}
{{- end }}
{{- end }}

{{/* The same for a pod. Takes the root, a component, and annotations. */}}
{{- define "coracle.podMetadata" -}}
{{- $own := dict "labels" (first .).Values.podLabels "annotations" (last .) -}}
{{- include "coracle.metadata" (append (initial .) $own) -}}
{{- end }}

{{/* What follows the name of a pod in its DNS name. */}}
{{- define "coracle.domain" -}}
{{ include "coracle.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The client ports of the first three pods, or of the only one. */}}
{{- define "coracle.endpoints" -}}
{{- $all := list -}}
{{- range until (min 3 .Values.nodes | int) -}}
{{- $pod := printf "%s-%d" (include "coracle.name" $) (add $.Values.firstId .) -}}
{{- $port := int $.Values.ports.client -}}
{{- $all = append $all (printf "%s.%s:%d" $pod (include "coracle.domain" $) $port) -}}
{{- end -}}
{{- join "," $all -}}
{{- end }}

{{- define "coracle.authSecret" -}}
{{ .Values.auth.secret | default (printf "%s-auth" (include "coracle.name" .)) }}
{{- end }}

{{/* The label `job` that the ServiceMonitor gives the metrics of this cluster. */}}
{{- define "coracle.job" -}}
coracle/{{ .Release.Namespace }}/{{ include "coracle.name" . }}
{{- end }}
