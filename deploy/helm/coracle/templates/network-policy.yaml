{{- if and (include "coracle.enabled" .) (.Values.networkPolicy).enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $name := include "coracle.name" . }}
{{- $ports := .Values.ports }}
{{- $pods := dict }}
{{- range list "node" "init" "backup" }}
{{- $_ := set $pods . (dict "matchLabels" (include "coracle.selector" (list $ .) | fromYaml)) }}
{{- end }}
{{- /* The Jobs need policies of their own in a namespace that denies all traffic. */}}
{{- range $component := list "node" "init" "backup" }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}{{ if ne $component "node" }}-{{ $component }}{{ end }}
  {{- include "coracle.metadata" (list $ $component $policy) | nindent 2 }}
spec:
  podSelector: {{- get $pods $component | toYaml | nindent 4 }}
  policyTypes: [Ingress, Egress]
  {{- if eq $component "node" }}
  ingress:
    # All ports, because nodes may differ in their number of cores.
    - from:
        {{- range $pods }}
        - podSelector: {{- toYaml . | nindent 12 }}
        {{- end }}
    - ports:
        - port: {{ int $ports.client }}
        {{- if ($.Values.sentinel).enabled }}
        - port: {{ int $.Values.sentinel.port }}
        {{- end }}
        {{- /* One by one, because some network plugins ignore `endPort`. */}}
        {{- /* Without a number, volumes that the chart of 0.5.0 has made have two cores. */}}
        {{- range until (int ($.Values.cores | default 2)) }}
        - port: {{ add $ports.core . }}
        {{- end }}
        {{- if $.Values.keepPods }}
        {{- $end := min 65536 (add $ports.core 256) }}
        {{- range list $ports.peer $ports.admin }}
        {{- if gt (int .) (int $ports.core) }}{{ $end = min $end . }}{{ end }}
        {{- end }}
        # The kept pods may have more cores.
        - {port: {{ int $ports.core }}, endPort: {{ sub $end 1 }}}
        {{- end }}
      {{- if or $policy.clientsFrom (not (dig "allowExternal" true $policy)) }}
      from:
        - podSelector:
            matchLabels:
              {{ $name }}-client: "true"
        {{- with $policy.clientsFrom }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- end }}
    - ports:
        - port: {{ int $ports.admin }}
      {{- $allPods := list (dict "namespaceSelector" dict) }}
      from: {{- $policy.metricsFrom | default $allPods | toYaml | nindent 8 }}
    {{- with $policy.extraIngress }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- end }}
  egress:
    - to:
        - podSelector: {{- toYaml $pods.node | nindent 12 }}
    # DNS, whose pods listen on 5353 in OpenShift.
    - ports:
        {{- range list 53 5353 }}
        - {port: {{ . }}, protocol: UDP}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
    {{- if and (eq $component "backup") $.Values.backup.s3.url }}
    # The address of S3 is in a Secret.
    - {}
    {{- end }}
    {{- with $policy.extraEgress }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
{{- end }}
