{{/*
Reads values. An upgrade with --reuse-values has the defaults of the chart that was first installed,
so every template must cope with the absence of each value that was added since.
*/}}

{{/* Empty if the chart is turned off. */}}
{{- define "coracle.enabled" -}}
{{- if ne (toString .Values.enabled) "false" }}true{{ end -}}
{{- end }}

{{/* The spec of the installed StatefulSet, as JSON. `helm template` sees none. */}}
{{- define "coracle.installed" -}}
{{- $set := dict -}}
{{- if .Release.IsUpgrade -}}
  {{- $set = lookup "apps/v1" "StatefulSet" .Release.Namespace (include "coracle.name" .) -}}
{{- end -}}
{{- $set.spec | default dict | toJson -}}
{{- end }}

{{/* A scalar as text. Numbers from files are floats, which only JSON prints without exponent. */}}
{{- define "coracle.text" -}}
{{- if and (kindIs "float64" .) (ge (float64 .) 9007199254740992.0) -}}
  {{- fail (printf "Helm has rounded a number to %s: put it in quotes" (toJson .)) -}}
{{- else if kindIs "string" . -}}
  {{- . -}}
{{- else if not (kindIs "invalid" .) -}}
  {{- toJson . -}}
{{- end -}}
{{- end }}

{{/* Merges a list of tables into one of texts. Later ones win, and null counts as absent. */}}
{{- define "coracle.texts" -}}
{{- $all := dict -}}
{{- range compact . -}}
  {{- range $key, $value := . -}}
    {{- if not (kindIs "invalid" $value) -}}
      {{- $_ := set $all $key (include "coracle.text" $value) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- with $all }}{{ toYaml . }}{{ end -}}
{{- end }}

{{/* The variable of a setting. */}}
{{- define "coracle.variable" -}}
CORACLE_{{ . | upper | replace "." "_" }}
{{- end }}

{{/* `settings` as JSON, with dotted keys and texts. A table wins over a dotted key. */}}
{{- define "coracle.settings" -}}
{{- $flat := dict -}}
{{- range $key, $value := .Values.settings -}}
  {{- if kindIs "map" $value -}}
    {{- range $inner, $it := $value }}{{ $_ := set $flat (print $key "." $inner) $it }}{{ end -}}
  {{- else if not (hasKey $flat $key) -}}
    {{- $_ := set $flat $key $value -}}
  {{- end -}}
{{- end -}}
{{- $texts := dict -}}
{{- range $key, $value := $flat -}}
  {{- if kindIs "slice" $value -}}
    {{- with include "coracle.list" (list $key $value) }}{{ $_ := set $texts $key . }}{{ end -}}
  {{- else if and (eq (toJson $value) "false") (regexMatch `^(tls\.|log$)` $key) -}}
    {{- /* YAML reads `off` as false, which these settings do not take. */ -}}
    {{- $_ := set $texts $key "off" -}}
  {{- else if not (kindIs "invalid" $value) -}}
    {{- $_ := set $texts $key (include "coracle.text" $value) -}}
  {{- end -}}
{{- end -}}
{{- toJson $texts -}}
{{- end }}

{{/* Takes a setting and its list. Only in brackets does the pattern `q[a,b]` stay whole. */}}
{{- define "coracle.list" -}}
{{- $items := list -}}
{{- range last . }}{{ $items = append $items (include "coracle.text" .) }}{{ end -}}
{{- if and (eq (first .) "redeliver") (contains "," (join "" $items)) -}}
  ["{{ join `","` $items }}"]
{{- else -}}
  {{- join "," $items -}}
{{- end -}}
{{- end }}

{{/* Takes `extraEnv`, as a list or a table, and the names of the variables that are taken. */}}
{{- define "coracle.extraEnv" -}}
{{- $all := list -}}
{{- range $key, $it := first . -}}
  {{- $variable := kindIs "map" $it | ternary $it (dict "name" $key "value" $it) | deepCopy -}}
  {{- if has $variable.name (last $) -}}
    {{- fail (printf "extraEnv cannot set %s: the chart or `settings` sets it" $variable.name) -}}
  {{- end -}}
  {{- if hasKey $variable "value" -}}
    {{- $_ := set $variable "value" (include "coracle.text" $variable.value) -}}
  {{- end -}}
  {{- $all = append $all $variable -}}
{{- end -}}
{{- with $all }}{{ toYaml . }}{{ end -}}
{{- end }}

{{/* Takes `extraVolumes`, and the names of the volumes that are taken. */}}
{{- define "coracle.extraVolumes" -}}
{{- range first . -}}
  {{- if has .name (last $) -}}
    {{- fail (printf "the chart has a volume named %s: rename that of extraVolumes" .name) -}}
  {{- end -}}
{{- end -}}
{{- toYaml (first .) -}}
{{- end }}
