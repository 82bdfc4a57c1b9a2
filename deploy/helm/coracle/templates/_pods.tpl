{{/* Parts of pods. */}}

{{/* What all pods have. */}}
{{- define "coracle.pod" -}}
automountServiceAccountToken: false
# Their variables, such as CORACLE_PORT, would collide with settings.
enableServiceLinks: false
{{- $secrets := list }}
{{- range list .Values.image.pullSecrets .Values.imagePullSecrets (.Values.global).imagePullSecrets
  | compact }}
{{- range kindIs "slice" . | ternary . list }}
{{- $secrets = append $secrets (kindIs "map" . | ternary . (dict "name" .)) }}
{{- end }}
{{- end }}
{{- with $secrets }}
imagePullSecrets: {{- uniq . | toYaml | nindent 2 }}
{{- end }}
{{- with include "coracle.texts" (list .Values.nodeSelector) }}
nodeSelector: {{- nindent 2 . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* The other pods take the machines of the nodes, but not their distance from each other. */}}
{{- define "coracle.helperPod" -}}
{{ include "coracle.pod" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity:
  nodeAffinity: {{- toYaml . | nindent 4 }}
{{- end }}
{{- end }}

{{- define "coracle.jobPod" -}}
{{ include "coracle.helperPod" . }}
securityContext:
  {{- include "coracle.podSecurityContext" (list . (dict "type" "RuntimeDefault")) | nindent 2 }}
{{- end }}

{{/* The affinity of the nodes: `affinity`, the term of `antiAffinity`, and `zones`. */}}
{{- define "coracle.affinity" -}}
{{- $affinity := .Values.affinity | default dict | deepCopy -}}
{{- if ne .Values.antiAffinity "none" -}}
  {{- $selector := dict "matchLabels" (include "coracle.selector" (list . "node") | fromYaml) -}}
  {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" $selector -}}
  {{- if eq .Values.antiAffinity "preferred" -}}
    {{- $term = dict "weight" 100 "podAffinityTerm" $term -}}
  {{- end -}}
  {{- $key := print .Values.antiAffinity "DuringSchedulingIgnoredDuringExecution" -}}
  {{- $anti := $affinity.podAntiAffinity | default dict -}}
  {{- $_ := set $anti $key (append (get $anti $key | default list) $term) -}}
  {{- $_ := set $affinity "podAntiAffinity" $anti -}}
{{- end -}}
{{- with .Values.zones -}}
  {{- $key := "requiredDuringSchedulingIgnoredDuringExecution" -}}
  {{- $inZones := dict "key" "topology.kubernetes.io/zone" "operator" "In" "values" (toStrings .) -}}
  {{- $ofNodes := $affinity.nodeAffinity | default dict -}}
  {{- $terms := list -}}
  {{- /* Any one of the terms suffices, so each needs the zones. */ -}}
  {{- range dig $key "nodeSelectorTerms" list $ofNodes | default (list dict) -}}
    {{- $terms = append $terms (set . "matchExpressions" (append (.matchExpressions | default list) $inZones)) -}}
  {{- end -}}
  {{- $_ := set $affinity "nodeAffinity" (set $ofNodes $key (dict "nodeSelectorTerms" $terms)) -}}
{{- end -}}
{{- with $affinity }}{{ toYaml . }}{{ end -}}
{{- end }}

{{- define "coracle.image" -}}
{{- $image := .Values.image -}}
{{- $version := print ":" (include "coracle.text" $image.tag | default .Chart.AppVersion) -}}
{{- with $image.digest }}{{ $version = print "@" . }}{{ end -}}
image: {{ print $image.repository $version | quote }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- end }}

{{/* What the containers of nodes and Jobs have. */}}
{{- define "coracle.container" -}}
{{ include "coracle.image" . }}
securityContext: {{- include "coracle.securityContext" . | nindent 2 }}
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

{{/* The source of ca.crt in a projected volume. */}}
{{- define "coracle.trust" -}}
{{- $trust := .Values.tls.trust | default dict -}}
{{- if and $trust.configMap $trust.secret -}}
{{- fail "the CAs need one source: set either tls.trust.configMap or tls.trust.secret" -}}
{{- end -}}
- {{ empty $trust.configMap | ternary "secret" "configMap" }}:
    name: {{ coalesce $trust.configMap $trust.secret .Values.tls.secret | quote }}
    items: [{key: {{ $trust.key | default "ca.crt" | quote }}, path: ca.crt}]
{{- end }}
