{{- if .Values.backup.enabled }}
{{- $backup := .Values.backup }}
{{- if eq (empty $backup.claim) (empty $backup.s3.url) }}
{{- fail "backups need one target: set either backup.claim or backup.s3.url" }}
{{- end }}
{{- if and $backup.s3.url (not $backup.s3.secret) }}
{{- fail "backups to S3 need credentials: set backup.s3.secret" }}
{{- end }}
{{- $name := include "coracle.name" . }}
{{- $labels := include "coracle.labels" (list . "backup") -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  schedule: {{ quote $backup.schedule }}
  # A target takes one writer at a time.
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ $backup.deadlineSeconds | default 21600 | int }}
      template:
        metadata:
          labels: {{- $labels | nindent 12 }}
        spec:
          {{- include "coracle.pod" . | nindent 10 }}
          # The pod of a failed attempt stays, with its log.
          restartPolicy: Never
          securityContext:
            {{- include "coracle.user" . | nindent 12 }}
            seccompProfile:
              type: RuntimeDefault
          containers:
            - name: backup
              {{- include "coracle.container" . | nindent 14 }}
              args:
                - backup
                - create
                - {{ $backup.s3.url | default (printf "/backups/%s" $name) | quote }}
                - --keep={{ $backup.keep }}
              env:
                {{- include "coracle.jobEnv" . | nindent 16 }}
                {{- with $backup.user }}
                - name: CORACLE_USER
                  value: {{ quote . }}
                {{- end }}
              {{- if $backup.s3.url }}
              envFrom:
                - secretRef:
                    name: {{ quote $backup.s3.secret }}
              {{- end }}
              resources: {{- toYaml $backup.resources | nindent 16 }}
              volumeMounts:
                - name: secrets
                  mountPath: /etc/coracle
                  readOnly: true
                {{- if $backup.claim }}
                - name: backups
                  mountPath: /backups
                {{- end }}
          volumes:
            {{- $secret := $backup.secret | default (include "coracle.authSecret" .) }}
            {{- include "coracle.jobSecrets" (list . $secret) | nindent 12 }}
            {{- with $backup.claim }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ quote . }}
            {{- end }}
{{- end }}
