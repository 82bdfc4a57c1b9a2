{{- if include "coracle.enabled" . }}
{{- include "coracle.reserveName" . }}
{{- $name := include "coracle.name" . }}
{{- $isAlone := eq (int .Values.nodes) 1 }}
{{- if eq (int .Values.nodes) 2 }}
{{- fail "two nodes stop when either fails: set nodes to 1, or to at least 3" }}
{{- end }}
{{- if and $isAlone (gt (int (include "coracle.installed" . | fromJson).replicas) 1) }}
{{- fail "nodes cannot go back to 1, which is no majority: restore a backup into a new release" }}
{{- end }}
{{- $zones := .Values.zones | default list }}
{{- if and $zones (lt (len $zones) 3) }}
{{- fail "with fewer than three zones, one of them has a majority: list three, or none" }}
{{- end }}
{{- $selector := include "coracle.selector" (list . "node") }}
{{- $host := printf "$(POD_NAME).%s" (include "coracle.domain" .) }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secret) }}
{{- $ports := .Values.ports }}
{{- $pause := hasKey .Values "preStopSeconds" | ternary .Values.preStopSeconds 5 | int }}
{{- $seccomp := pick .Values.seccomp "type" }}
{{- if and .Values.seccomp.installer.enabled (eq $seccomp.type "RuntimeDefault")
  | or (eq $seccomp.type "Localhost") }}
{{- $seccomp = dict "type" "Localhost" "localhostProfile" .Values.seccomp.profile }}
{{- end }}
{{- /* The tools that `kubectl exec` runs read `endpoints`, `cacert` and `requirepass_file`. */}}
{{- $settings := dict
  "cluster" $name
  "host" $host
  "bind" "0.0.0.0"
  "port" $ports.client
  "core_port" $ports.core
  "peer_port" $ports.peer
  "admin_port" $ports.admin
  "data_dir" "/data/node"
  "join" (include "coracle.endpoints" .)
  "requirepass_file" "/etc/coracle/password"
  "peer_secret_file" "/etc/coracle/peer-secret"
  "endpoints" (printf "%s:%d" $host (int $ports.client)) }}
{{- with .Values.cores }}{{ $_ := set $settings "core_count" . }}{{ end }}
{{- if .Values.tls.secret }}
{{- $settings = merge $settings (dict
  "tls.cert_file" "/etc/coracle/tls.crt"
  "tls.key_file" "/etc/coracle/tls.key"
  "tls.ca_file" "/etc/coracle/ca.crt"
  "tls.clients" .Values.tls.clients
  "tls.peers" .Values.tls.peers
  "cacert" "/etc/coracle/ca.crt") }}
{{- end }}
{{- if (.Values.sentinel).enabled }}
{{- $settings = merge $settings (dict
  "sentinel_port" .Values.sentinel.port
  "sentinel_name" .Values.sentinel.name) }}
{{- end }}
{{- /* Only by its variable: an earlier version refuses a setting that it does not know. */}}
{{- if eq (toString .Values.upgrade) "manual" }}{{ $_ := set $settings "upgrade" "manual" }}{{ end }}
{{- $variables := dict }}
{{- range $key, $value := $settings }}
{{- $_ := set $variables (include "coracle.variable" $key) $value }}
{{- end }}
{{- $taken := concat (keys $variables) (list "POD_NAME" "CORACLE_ID" "CORACLE_REPLACES_DISK") }}
{{- $taken = append $taken "CORACLE_CORE_COUNT" }}
{{- if $zones }}{{ $taken = append $taken "CORACLE_ZONE" }}{{ end }}
{{- range $key, $value := include "coracle.settings" . | fromJson }}
{{- $variable := include "coracle.variable" $key }}
{{- if and (has $variable $taken) (ne $key "bind") }}
{{- fail (printf "settings.%s cannot be set: the chart sets it for each pod" $key) }}
{{- end }}
{{- $_ := set $variables $variable $value }}
{{- end }}
{{- $taken = concat $taken (keys $variables) }}
{{- if $isAlone }}{{ $_ := unset $variables "CORACLE_JOIN" }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "coracle.metadata" (list . "node" dict) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ int .Values.nodes }}
  ordinals:
    start: {{ int .Values.firstId }}
  # No node is ready without the others.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # It counts from the first pod, whatever its number.
      partition: {{ int .Values.keepPods }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  # From three nodes on, the template does not depend on `nodes`, so scaling restarts no pod.
  template:
    metadata:
      {{- include "coracle.podMetadata" (list . "node" .Values.podAnnotations) | nindent 6 }}
    spec:
      {{- include "coracle.pod" . | nindent 6 }}
      {{- with include "coracle.serviceAccount" (list . "node") }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      # A node hands over its leaderships and writes checkpoints before it ends.
      terminationGracePeriodSeconds: {{ add 30 $pause }}
      securityContext: {{- include "coracle.podSecurityContext" (list . $seccomp) | nindent 8 }}
      {{- with include "coracle.affinity" . }}
      affinity: {{- nindent 8 . }}
      {{- end }}
      {{- $spread := .Values.topologySpreadConstraints | default list }}
      {{- if and $zones (not $isAlone) }}
      {{- $spread = append $spread (dict "topologyKey" "topology.kubernetes.io/zone" "maxSkew" 1
        "minDomains" 3 "whenUnsatisfiable" "DoNotSchedule") }}
      {{- end }}
      {{- with $spread }}
      topologySpreadConstraints:
        {{- range . }}
        {{- $pods := .labelSelector | default (dict "matchLabels" (fromYaml $selector)) }}
        {{- set (deepCopy .) "labelSelector" $pods | list | toYaml | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: node
          {{- include "coracle.container" . | nindent 10 }}
          args: [node]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: CORACLE_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            # Only a person sets this annotation, and it ends with the pod.
            - name: CORACLE_REPLACES_DISK
              valueFrom:
                fieldRef:
                  fieldPath: metadata.annotations['coracle/replaces-disk']
            {{- if $zones }}
            # Kubernetes copies this label from the machine to the pod.
            - name: CORACLE_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- end }}
            {{- /* Before the settings, which can then refer to them as $(NAME). */}}
            {{- with include "coracle.extraEnv" (list .Values.extraEnv $taken) }}
            {{- nindent 12 . }}
            {{- end }}
            {{- range $variable, $value := $variables }}
            - name: {{ $variable }}
              value: {{ include "coracle.text" $value | quote }}
            {{- end }}
          ports:
            - name: client
              containerPort: {{ int $ports.client }}
            - name: admin
              containerPort: {{ int $ports.admin }}
            {{- if (.Values.sentinel).enabled }}
            - name: sentinel
              containerPort: {{ int .Values.sentinel.port }}
            {{- end }}
          {{- if $pause }}
          # Not the action `sleep`, which needs Kubernetes 1.30.
          lifecycle:
            preStop:
              exec:
                command: [sleep, {{ quote $pause }}]
          {{- end }}
          # A new node closes the admin port while it joins and prepares its files.
          startupProbe:
            httpGet: {path: /live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: {path: /live, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /ready, port: admin, scheme: {{ $scheme }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            # The node makes its own folder there: it cannot make the volume's root private.
            - name: data
              mountPath: /data
            - name: secrets
              mountPath: /etc/coracle
              readOnly: true
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: secrets
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ include "coracle.authSecret" . | quote }}
                  items:
                    - {key: password, path: password}
                    - {key: peer-secret, path: peer-secret}
              {{- with .Values.tls.secret }}
              - secret:
                  name: {{ quote . }}
                  items:
                    - {key: tls.crt, path: tls.crt}
                    - {key: tls.key, path: tls.key}
              {{- include "coracle.trust" $ | nindent 14 }}
              {{- end }}
        {{- with .Values.extraVolumes }}
        {{- include "coracle.extraVolumes" (list . (list "data" "secrets")) | nindent 8 }}
        {{- end }}
  # Kubernetes refuses any change here, so claims get no `commonLabels`.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
{{- end }}
