{{- if .Values.replicas }}
{{- $upstream := printf "%s-upstream" (include "dovetail.name" .) }}
{{- /* A primary that has lost its data fetches them from the announced address. A service can hide the real one. */}}
{{- $options := list "--replicaof" $upstream "6379" "--replica-announce-ip" "$(POD_IP)" }}
{{ include "dovetail.servers" (dict "root" . "role" "replica" "count" .Values.replicas "options" $options) }}
---
{{ include "dovetail.service" (dict "root" . "role" "replica") }}
---
# The replicas reach the primary even while it is not ready, so that they can offer it the data that it has lost.
# This service has an address of its own, because DNS caches would keep that of the old pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ $upstream }}
  labels:
    {{- include "dovetail.labels" . | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "dovetail.selector" . | nindent 4 }}
    app.kubernetes.io/component: primary
  ports:
    - name: redis
      port: 6379
      targetPort: redis
{{- end }}
