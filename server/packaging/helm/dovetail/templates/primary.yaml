{{- if not .Values.members }}
{{ include "dovetail.servers" (dict "root" . "role" "primary" "count" 1 "options" list) }}
---
{{ include "dovetail.service" (dict "root" . "role" "primary") }}
{{- end }}
