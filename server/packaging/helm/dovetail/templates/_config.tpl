{{- /* Converts a quantity of Kubernetes, such as 1.5Gi or 10G, to whole MiB. */ -}}
{{- define "dovetail.mebibytes" -}}
  {{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 -}}
  {{- $number := regexFind "^[0-9.]+(e[+]?[0-9]+)?" (toString .) -}}
  {{- $unit := get $units (trimPrefix $number (toString .)) -}}
  {{- if not (and $number $unit) -}}
    {{- fail (printf "%v is not a size such as 512Mi or 4Gi" .) -}}
  {{- end -}}
  {{- divf (mulf $number $unit) $units.Mi | int64 -}}
{{- end -}}

{{- /* The memory limit in MiB, or 0 without one. */ -}}
{{- define "dovetail.memoryLimit" -}}
  {{- include "dovetail.mebibytes" (((.Values.resources).limits).memory | default 0) -}}
{{- end -}}

{{- /* The size of the backlog on disk, in MiB. */ -}}
{{- define "dovetail.backlogSize" -}}
  {{- div (include "dovetail.mebibytes" .Values.persistence.size) 16 -}}
{{- end -}}

{{- /*
The size of the history in MiB: what the live data and the backlog leave of the volume.

The data take up to 60% of the memory limit, and can be on disk six times: twice as a snapshot, three times in an AOF
that is being rewritten, and once for a full resync. That makes about four times the limit. The live data get at least
half of the volume, because there may be no limit.
*/ -}}
{{- define "dovetail.historySize" -}}
  {{- $volume := include "dovetail.mebibytes" .Values.persistence.size | int64 -}}
  {{- $memory := include "dovetail.memoryLimit" . -}}
  {{- $needed := mul 6 $memory -}}
  {{- if lt $volume $needed -}}
    {{- fail (printf "the volumes have no room for a history with two copies of the data: persistence.size must be at least %dMi, six times the memory limit" $needed) -}}
  {{- end -}}

  {{- $live := max (mul 4 $memory) (div $volume 2) -}}
  {{- sub $volume (add $live (include "dovetail.backlogSize" .)) -}}
{{- end -}}

{{- /* The arguments of a directive, as they were written before YAML interpreted them. Arguments: name and value. */ -}}
{{- define "dovetail.arguments" -}}
  {{- if kindIs "bool" .value -}}
    {{- /* YAML reads both `no` and `off` as false. */ -}}
    {{- $takesOff := has .name (list "history-retention" "tls-auth-clients-user") -}}
    {{- .value | ternary "yes" ($takesOff | ternary "off" "no") -}}
  {{- else if kindIs "string" .value -}}
    {{- .value | default (quote "") -}}
  {{- else -}}
    {{- /* Without toJson, 1000000 would become 1e+06. */ -}}
    {{- toJson .value -}}
  {{- end -}}
{{- end -}}

{{- /* The text of dovetail.conf. The directives of `config` come last, so they win. */ -}}
{{- define "dovetail.config" -}}
dir /data
unixsocket /run/dovetail/dovetail.sock
repl-backlog-disk-size {{ include "dovetail.backlogSize" . }}mb
{{- with .Values.history }}
history-retention {{ . }} {{ include "dovetail.historySize" $ }}mb
{{- end }}
{{- if .Values.replicas }}
recover-from-replica yes
{{- end }}
{{- with .Values.minReplicasToWrite }}
min-replicas-to-write {{ . }}
{{- end }}
{{- if .Values.tlsSecret }}
port 0
tls-port 6379
tls-replication yes
tls-cert-file /etc/dovetail/tls/tls.crt
tls-key-file /etc/dovetail/tls/tls.key
tls-ca-cert-file /etc/dovetail/tls/ca.crt
{{- end }}
{{- range $name, $value := .Values.config }}
{{- if not (kindIs "invalid" $value) }}
{{- range kindIs "slice" $value | ternary $value (list $value) }}
{{ $name }} {{ include "dovetail.arguments" (dict "name" $name "value" .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
