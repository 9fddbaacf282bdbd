{{- $name := include "ringraft.name" . }}
{{- $domain := include "ringraft.domain" . }}
{{- $founders := int .Values.founders }}
{{- if or (lt $founders 1) (gt $founders 7) (lt (int .Values.pods) $founders) (gt (int .Values.pods) 64) }}
{{- fail "founders must be from 1 to 7, and pods from founders to 64" }}
{{- end }}
{{- if and .Values.tls.only (not .Values.tls.secretName) }}
{{- fail "tls.only needs tls.secretName" }}
{{- end }}
{{- $list := list }}
{{- range until $founders }}
{{- $list = append $list (printf "%d=%s-%d.%s:7101" (add1 .) $name . $domain) }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
spec:
  replicas: {{ int .Values.pods }}
  serviceName: {{ $name }}-peers
  # No founder is ready before all of them run.
  podManagementPolicy: Parallel
  minReadySeconds: 2
  selector:
    matchLabels: {{- include "ringraft.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "ringraft.selector" . | nindent 8 }}
    spec:
      {{- include "ringraft.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.stopSeconds | default 600 | int }}
      affinity: {{ merge (dict) (.Values.affinity | default dict) (include "ringraft.apart" . | fromYaml) | toJson }}
      containers:
        - name: ringraft
          {{- include "ringraft.container" . | nindent 10 }}
            - { name: data, mountPath: /var/lib/ringraft }
          resources: {{ toJson .Values.resources }}
          command:
            - sh
            - -ec
            - |
              cd /var/lib/ringraft
              host=$POD_NAME.{{ $domain }} id=$(expr "${POD_NAME##*-}" + 1)
              # A node that was drained stays out. A later pod of its name begins with an empty directory.
              if [ -e node/removed ] && [ "$(cat pod)" != "$POD_UID" ]; then rm -rf drained; mv node drained; fi
              rm -rf drained
              owner=$POD_UID
              if [ "$id" -le {{ $founders }} ]; then
                set -- --cluster {{ join "," $list }} "$@"
              else
                # A new pod joins through the first founder that is ready, or else through one that answers.
                member={{ $name }}-0.{{ $domain }}
                for ordinal in {{ until $founders | join " " }}; do
                  founder={{ $name }}-$ordinal.{{ $domain }}
                  members=$(ringraft member ls --json --target "$founder" 2>/dev/null) || continue
                  member=$founder
                  ringraft status --wait 1s --target "$founder" >/dev/null 2>&1 || continue
                  # The directory of a node that was removed in its absence stays with the earlier pod, so the next start clears it.
                  case $members in *"\"id\": $id,"*) ;; *) [ ! -e node ] || owner= ;; esac
                  break
                done
                set -- --join "$member:7101" --cluster "$id=$host:7101" "$@"
              fi
              [ -z "$owner" ] || echo "$owner" >pod
              # The addresses are variables, so that a flag in extraArgs can replace them.
              case $POD_IPS in *:*) any='[::]' ;; *) any=0.0.0.0 ;; esac
              export RINGRAFT_CLIENT="$any:6101" RINGRAFT_PEER_LISTEN="$any:7101" RINGRAFT_HTTP="$any:9101" RINGRAFT_SENTINEL="$any:26379"
              exec ringraft serve --node "$POD_NAME" --data node --advertise "$host" ${POD_ZONE:+--zone "$POD_ZONE"} "$@"
            - ringraft
          args:
            - --shards={{ int .Values.shards }}
            - --secret-file=/etc/ringraft/access/secret
            {{- if .Values.tls.secretName }}
            - --tls-cert=/etc/ringraft/tls/tls.crt
            - --tls-key=/etc/ringraft/tls/tls.key
            - --tls-only={{ .Values.tls.only }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ quote . }}
            {{- end }}
          ports:
            - { name: client, containerPort: 6101 }
            - { name: peer, containerPort: 7101 }
            - { name: http, containerPort: 9101 }
            - { name: sentinel, containerPort: 26379 }
          # A pod that joins has no pages until it is added.
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            failureThreshold: 2
          lifecycle:
            # The pod waits until the others can do without it. It stays a member.
            preStop:
              exec:
                command:
                  - sh
                  - -c
                  - |
                    serves() { ringraft status --target {{ $name }} >/dev/null; }
                    until refusal=$(ringraft status --may-stop "$(expr "${POD_NAME##*-}" + 1)" --wait 10s 2>&1 >/dev/null); do
                      # Waiting helps only while the refusal names a node that may come back, and the Service still serves.
                      case $refusal in *"; node "*) ;; *) break ;; esac
                      serves || { sleep 5 && serves; } || break
                    done
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "ringraft.claim" (list . (include "ringraft.firstSize" .)) | nindent 8 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "ringraft.selector" . | nindent 6 }}
