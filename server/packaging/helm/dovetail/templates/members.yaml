{{- if .Values.members }}
{{- $name := include "dovetail.name" . }}
{{- $count := int .Values.members }}
{{- $options := list "--quorum-members" }}
{{- range until $count }}
{{- $options = append $options (printf "%s-%d.%s-members.%s.svc:6379" $name . $name $.Release.Namespace) }}
{{- end }}
{{ include "dovetail.servers" (dict "root" . "role" "member" "count" $count "options" $options) }}
---
# Clients ask any ready member for the address of the primary.
{{ include "dovetail.service" (dict "root" . "role" "member") }}
---
# Gives each member a host name. Members must reach each other before they are ready, or they could never elect a primary.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-members
  labels:
    {{- include "dovetail.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "dovetail.selector" . | nindent 4 }}
    app.kubernetes.io/component: member
  ports:
    - name: redis
      port: 6379
      targetPort: redis
---
# Draining nodes stops one member at a time, so a majority keeps running.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels:
    {{- include "dovetail.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "dovetail.selector" . | nindent 6 }}
      app.kubernetes.io/component: member
{{- end }}
