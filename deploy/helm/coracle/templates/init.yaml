{{- if or (eq .Values.init "always") (and (eq .Values.init "onInstall") .Release.IsInstall) }}
{{- $labels := include "coracle.labels" (list . "init") -}}
# Not a hook: `helm install --wait` would run that only after the pods are ready, which needs it.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed.
  name: {{ include "coracle.name" . }}-init-{{ .Release.Revision }}
  labels: {{- $labels | nindent 4 }}
spec:
  backoffLimit: 20
  template:
    metadata:
      labels: {{- $labels | nindent 8 }}
    spec:
      {{- include "coracle.pod" . | nindent 6 }}
      restartPolicy: OnFailure
      securityContext:
        {{- include "coracle.user" . | nindent 8 }}
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: init
          {{- include "coracle.container" . | nindent 10 }}
          args: [ctl, init]
          env: {{- include "coracle.jobEnv" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - name: secrets
              mountPath: /etc/coracle
              readOnly: true
      volumes:
        {{- include "coracle.jobSecrets" (list . (include "coracle.authSecret" .)) | nindent 8 }}
{{- end }}
