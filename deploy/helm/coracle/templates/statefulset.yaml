{{- $name := include "coracle.name" . }}
{{- $labels := include "coracle.labels" (list . "node") }}
{{- $host := printf "$(POD_NAME).%s" (include "coracle.domain" .) }}
{{- $scheme := ternary "HTTP" "HTTPS" (empty .Values.tls.secret) }}
{{- $ports := .Values.ports }}
{{- $pause := hasKey .Values "preStopSeconds" | ternary .Values.preStopSeconds 5 | int }}
{{- $seccomp := .Values.seccomp.type }}
{{- if and .Values.seccomp.installer.enabled (eq $seccomp "RuntimeDefault") }}
{{- $seccomp = "Localhost" }}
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
  "core_count" .Values.cores
  "data_dir" "/data/node"
  "join" (include "coracle.endpoints" .)
  "requirepass_file" "/etc/coracle/password"
  "peer_secret_file" "/etc/coracle/peer-secret"
  "endpoints" (printf "%s:%d" $host (int $ports.client)) }}
{{- if .Values.tls.secret }}
{{- $settings = merge $settings (dict
  "tls.cert_file" "/etc/coracle/tls.crt"
  "tls.key_file" "/etc/coracle/tls.key"
  "tls.ca_file" "/etc/coracle/ca.crt"
  "tls.clients" .Values.tls.clients
  "tls.peers" .Values.tls.peers
  "cacert" "/etc/coracle/ca.crt") }}
{{- end }}
{{- /* An upgrade with --reuse-values may have no such table. */}}
{{- if (.Values.sentinel).enabled }}
{{- $settings = merge $settings (dict
  "sentinel_port" .Values.sentinel.port
  "sentinel_name" .Values.sentinel.name) }}
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- if and (hasKey $settings $key) (ne $key "bind") | or (has $key (list "id" "replaces_disk")) }}
{{- fail (printf "settings.%s cannot be set: the chart sets it for each pod" $key) }}
{{- end }}
{{- $_ := set $settings $key $value }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- $labels | nindent 4 }}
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
    matchLabels: {{- $labels | nindent 6 }}
  # Nothing in the template depends on `nodes`, so scaling restarts no pod.
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "coracle.pod" . | nindent 6 }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      # A node hands over its leaderships and writes checkpoints before it ends.
      terminationGracePeriodSeconds: {{ add 30 $pause }}
      securityContext:
        {{- include "coracle.user" . | nindent 8 }}
        seccompProfile:
          type: {{ $seccomp }}
          {{- if eq $seccomp "Localhost" }}
          localhostProfile: {{ quote .Values.seccomp.profile }}
          {{- end }}
      {{- if ne .Values.antiAffinity "none" }}
      affinity:
        podAntiAffinity:
          {{- $selector := dict "matchLabels" (fromYaml $labels) }}
          {{- $term := dict "topologyKey" .Values.topologyKey "labelSelector" $selector }}
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- toYaml (list $term) | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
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
            {{- range $key, $value := $settings }}
            - name: CORACLE_{{ $key | upper | replace "." "_" }}
              {{- /* As JSON, a large number has no exponent. */}}
              value: {{ kindIs "string" $value | ternary $value (toJson $value) | quote }}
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
