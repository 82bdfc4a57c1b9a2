{{- /* A single node founds its cluster alone. When it grows, the Job adds the next two. */}}
{{- if and (include "coracle.enabled" .) (gt (int .Values.nodes) 1) }}
{{- $grows := eq (int (include "coracle.installed" . | fromJson).replicas) 1 }}
{{- $isDue := or .Release.IsInstall $grows }}
{{- if or (eq .Values.init "always") (and (eq .Values.init "onInstall") $isDue) -}}
# Not a hook: `helm install --wait` would run that only after the pods are ready, which needs it.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot be changed.
  name: {{ include "coracle.name" . }}-init-{{ .Release.Revision }}
  {{- include "coracle.metadata" (list . "init" dict) | nindent 2 }}
spec:
  backoffLimit: 20
  template:
    metadata:
      {{- include "coracle.podMetadata" (list . "init" dict) | nindent 6 }}
    spec:
      {{- include "coracle.jobPod" . | nindent 6 }}
      {{- with include "coracle.serviceAccount" (list . "node") }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      restartPolicy: OnFailure
      containers:
        - name: init
          {{- include "coracle.container" . | nindent 10 }}
          args: [ctl, init]
          env: {{- include "coracle.jobEnv" . | nindent 12 }}
            # A single pod restarts only after the Job. But it gets an empty volume only as a new
            # pod, and that has `join`. By a variable, because earlier versions lack the flag.
            - name: CORACLE_ACCEPT_FOUNDING
              value: "true"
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
{{- end }}
