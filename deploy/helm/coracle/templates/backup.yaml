{{- if and (include "coracle.enabled" .) .Values.backup.enabled }}
{{- $backup := .Values.backup }}
{{- if eq (empty $backup.claim) (empty $backup.s3.url) }}
{{- fail "backups need one target: set either backup.claim or backup.s3.url" }}
{{- end }}
{{- $name := include "coracle.name" . -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  {{- include "coracle.metadata" (list . "backup" dict) | nindent 2 }}
spec:
  schedule: {{ quote $backup.schedule }}
  # A target takes one writer at a time.
  concurrencyPolicy: Forbid
  jobTemplate:
    metadata:
      {{- include "coracle.metadata" (list . "backup" dict) | nindent 6 }}
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: {{ $backup.deadlineSeconds | default 21600 | int }}
      template:
        metadata:
          {{- include "coracle.podMetadata" (list . "backup" dict) | nindent 10 }}
        spec:
          {{- include "coracle.jobPod" . | nindent 10 }}
          {{- with include "coracle.serviceAccount" (list . "backup") | default (include "coracle.serviceAccount" (list . "node")) }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          # The pod of a failed attempt stays, with its log.
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "coracle.container" . | nindent 14 }}
              args:
                - backup
                - create
                - {{ $backup.s3.url | default (printf "/backups/%s" $name) | quote }}
                - --keep={{ include "coracle.text" $backup.keep }}
                {{- with $backup.extraArgs }}{{ toYaml . | nindent 16 }}{{ end }}
              env:
                {{- include "coracle.jobEnv" . | nindent 16 }}
                {{- $taken := list "CORACLE_ENDPOINTS" "CORACLE_REQUIREPASS_FILE" "CORACLE_USER" }}
                {{- if .Values.tls.secret }}{{ $taken = append $taken "CORACLE_CACERT" }}{{ end }}
                {{- with include "coracle.extraEnv" (list $backup.extraEnv $taken) }}
                {{- nindent 16 . }}
                {{- end }}
                {{- with $backup.user }}
                - name: CORACLE_USER
                  value: {{ quote . }}
                {{- end }}
              {{- if and $backup.s3.url $backup.s3.secret }}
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
                {{- with $backup.extraVolumeMounts }}{{ toYaml . | nindent 16 }}{{ end }}
          volumes:
            {{- $secret := $backup.secret | default (include "coracle.authSecret" .) }}
            {{- include "coracle.jobSecrets" (list . $secret) | nindent 12 }}
            {{- with $backup.claim }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ quote . }}
            {{- end }}
            {{- with $backup.extraVolumes }}
            {{- include "coracle.extraVolumes" (list . (list "secrets" "backups")) | nindent 12 }}
            {{- end }}
{{- end }}
