{{- if .Values.backup.enabled }}
{{- $name := include "ringraft.name" . }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backups
  annotations: { helm.sh/resource-policy: keep }
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.backup.className }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: { storage: {{ quote .Values.backup.size }} }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
spec:
  schedule: {{ quote .Values.backup.schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        spec:
          {{- include "ringraft.pod" . | nindent 10 }}
            - name: backups
              persistentVolumeClaim: { claimName: {{ $name }}-backups }
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "ringraft.container" . | nindent 14 }}
                - { name: backups, mountPath: /var/backups }
              command: [rotate-backups, /var/backups, "{{ int .Values.backup.keep }}", --target, {{ $name }}]
{{- end }}
