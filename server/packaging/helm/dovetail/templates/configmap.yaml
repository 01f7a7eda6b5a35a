apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "dovetail.name" . }}
  labels:
    {{- include "dovetail.labels" . | nindent 4 }}
data:
  dovetail.conf: |
    {{- include "dovetail.config" . | trim | nindent 4 }}
