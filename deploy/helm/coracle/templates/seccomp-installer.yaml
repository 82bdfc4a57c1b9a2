{{- if and (include "coracle.enabled" .) .Values.seccomp.installer.enabled }}
{{- $name := printf "%s-seccomp" (include "coracle.name" .) }}
{{- $selector := include "coracle.selector" (list . "seccomp") }}
{{- $profile := .Files.Get "files/seccomp.json" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "coracle.metadata" (list . "seccomp" dict) | nindent 2 }}
data:
  seccomp.json: {{ quote $profile }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  {{- include "coracle.metadata" (list . "seccomp" dict) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  # All at once, so that a new profile is in place before the nodes restart.
  updateStrategy:
    rollingUpdate:
      maxUnavailable: 100%
  template:
    metadata:
      {{- $checksum := dict "coracle/profile-checksum" (sha256sum $profile) }}
      {{- include "coracle.podMetadata" (list . "seccomp" $checksum) | nindent 6 }}
    spec:
      {{- include "coracle.helperPod" . | nindent 6 }}
      # As process 1, `sleep` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      securityContext:
        # The kubelet's folder belongs to root.
        runAsUser: 0
        runAsGroup: 0
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: install
          {{- include "coracle.image" . | nindent 10 }}
          securityContext: {{- include "coracle.unprivileged" . | nindent 12 }}
          # By a rename, so that no container starts with half a profile.
          command:
            - sh
            - -c
            - cp "$0" "$1.new" && mv "$1.new" "$1" && exec sleep infinity
            - /profile/seccomp.json
            - /seccomp/{{ .Values.seccomp.profile }}
          resources:
            requests: {cpu: 1m, memory: 8Mi}
            limits: {memory: 32Mi}
          volumeMounts:
            - name: profile
              mountPath: /profile
              readOnly: true
            - name: seccomp
              mountPath: /seccomp
      volumes:
        - name: profile
          configMap:
            name: {{ $name }}
        - name: seccomp
          hostPath:
            path: {{ printf "%s/seccomp" .Values.seccomp.installer.kubeletDir | quote }}
            type: DirectoryOrCreate
{{- end }}
