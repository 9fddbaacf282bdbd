{{- $name := include "ringraft.name" . }}
{{- $pods := int .Values.pods }}
{{- $digest := (include (print .Template.BasePath "/nodes.yaml") . | fromYaml).spec.template | toJson | sha256sum }}
# What is installed. The hook of the next upgrade reads it before it changes.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-installed
data:
  INSTALLED_PODS: {{ quote $pods }}
  INSTALLED_DIGEST: {{ quote $digest }}
{{- if ne (toString .Values.upgradeHook) "false" }}
---
# Prepares the cluster for an upgrade, or refuses it. Argo CD runs this hook before the first installation too.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-drain
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  # A refusal is not tried again.
  podFailurePolicy:
    rules: [{ action: FailJob, onExitCodes: { operator: In, values: [64] } }]
  template:
    spec:
      {{- include "ringraft.pod" (dict "Values" .Values "Release" .Release "mayLackSecrets" true) | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: drain
          {{- include "ringraft.container" . | nindent 10 }}
          {{- include "ringraft.jobResources" . | nindent 10 }}
          envFrom: [{ configMapRef: { name: {{ $name }}-installed, optional: true } }]
          command:
            - sh
            - -ec
            - |
              refuse() { echo "refused: $*" >&2; exit 64; }
              status() { ringraft status "$@" >/dev/null; }
              has_wrong_password() { case $(status --target {{ $name }} 2>&1) in *WRONGPASS*) ;; *) false ;; esac; }
              installed=${INSTALLED_PODS:-{{ lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 }}}
              [ "$installed" = 0 ] || [ -e "$RINGRAFT_PASSWORD_FILE" ] || refuse "the Secret is missing, or lacks the key password"

              # The nodes lack a certificate if this upgrade brings the first one.
              status --target {{ $name }} || has_wrong_password || unset RINGRAFT_TLS_CA

              if has_wrong_password; then
                old=/etc/ringraft/access/oldPassword
                status --password-file $old --target {{ $name }} || refuse "the cluster has another password: put it into the Secret as oldPassword"
                ringraft password --new-file "$RINGRAFT_PASSWORD_FILE" --password-file $old --target {{ $name }} >/dev/null
                status --target {{ $name }}
                echo "the cluster has the new password"
              fi

              if ! members=$(ringraft member ls --json --target {{ $name }}); then
                [ "$installed" -le {{ $pods }} ] || refuse "no node answers, so none can be drained"
                echo "no node answers, and none has to be drained"
                exit
              fi
              ids=$(echo "$members" | sed -n 's/^ *"id": \([0-9]*\),/\1/p' | sort -n)

              # An update restarts the pods from the last to the first, and does not wait for an earlier one that is down.
              if [ "$INSTALLED_DIGEST" != {{ $digest }} ]; then
                for id in $ids; do
                  [ "$id" -le {{ $pods }} ] || break
                  pod={{ $name }}-$((id - 1))
                  host=$pod.{{ include "ringraft.domain" . }}
                  if [ -n "$down" ] && status --target "$host"; then
                    status --may-stop "$id" --target "$host" || refuse "the update would stop $pod while $down is not ready"
                  fi
                  status --wait 5s --target "$host" || down=$pod
                done
              fi

              # The nodes beyond the new number of pods leave before the StatefulSet takes their pods away.
              for id in $(echo "$ids" | sort -rn); do
                [ "$id" -le {{ $pods }} ] || ringraft member remove "$id" --wait {{ squote .Values.drainTimeout }} --target {{ $name }}
              done
{{- end }}
