{{- if not .Values.secretName }}
{{- $name := include "ringraft.name" . }}
{{- $old := (lookup "v1" "Secret" .Release.Namespace $name).data | default dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  # The volumes outlast the release, and their cluster keeps its password.
  annotations: { helm.sh/resource-policy: keep }
data:
  secret: {{ $old.secret | default (randAlphaNum 48 | b64enc) | quote }}
  password: {{ $old.password | default (randAlphaNum 32 | b64enc) | quote }}
{{- end }}
