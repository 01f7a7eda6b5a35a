{{- if .Values.maintenance }}
{{- $name := include "dovetail.name" . }}
{{- $servers := list }}
{{- range until (int .Values.members | default 1) }}
{{- $servers = append $servers (printf "%s-%d" $name .) }}
{{- end }}
{{- range until (int .Values.replicas) }}
{{- $servers = append $servers (printf "%s-%d" (include "dovetail.replicaSet" $) .) }}
{{- end }}
{{- range $servers }}
---
# Each volume needs a pod of its own, because the volumes can be on different nodes.
apiVersion: v1
kind: Pod
metadata:
  name: {{ . }}-files
  labels:
    {{- include "dovetail.labels" $ | nindent 4 }}
    app.kubernetes.io/component: files
spec:
  {{- include "dovetail.pod" $ | nindent 2 }}
  # As process 1, sleep ignores SIGTERM.
  terminationGracePeriodSeconds: 1
  containers:
    - name: files
      {{- include "dovetail.container" $ | nindent 6 }}
      command: [sleep, 365d]
      resources:
        {{- toYaml $.Values.resources | nindent 8 }}
      volumeMounts:
        - name: data
          mountPath: /data
        {{- with $.Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-{{ . }}
    {{- with $.Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}
{{- end }}
