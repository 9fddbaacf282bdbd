{{- $name := include "ringraft.name" . }}
# Plain clients reach any node that is ready. All connections of one client stay at one node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
spec:
  selector: {{- include "ringraft.selector" . | nindent 4 }}
  sessionAffinity: ClientIP
  ports:
    - { name: client, port: 6101, targetPort: client }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-sentinel
spec:
  selector: {{- include "ringraft.selector" . | nindent 4 }}
  ports:
    - { name: sentinel, port: 26379, targetPort: sentinel }
---
# The names of the pods. Nodes must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peers
  labels: {{- include "ringraft.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "ringraft.selector" . | nindent 4 }}
  ports:
    - { name: peer, port: 7101, targetPort: peer }
    - { name: http, port: 9101, targetPort: http }
