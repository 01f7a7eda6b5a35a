apiVersion: v1
kind: Pod
metadata:
  name: {{ include "dovetail.name" . }}-test
  labels:
    {{- include "dovetail.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: hook-succeeded,before-hook-creation
spec:
  {{- include "dovetail.pod" . | nindent 2 }}
  restartPolicy: Never
  containers:
    - name: ask
      {{- include "dovetail.container" . | nindent 6 }}
      # The service leads only to servers that are ready.
      command:
        - sh
        - -c
        - >-
          redis-cli -h {{ include "dovetail.name" . }} -p {{ .Values.service.port }}
          {{- if .Values.tlsSecret }} --tls --cert /tls/tls.crt --key /tls/tls.key --cacert /tls/ca.crt{{ end }}
          PING | grep PONG
      {{- with .Values.passwordSecret }}
      env:
        - name: REDISCLI_AUTH
          valueFrom:
            secretKeyRef:
              name: {{ . }}
              key: password
      {{- end }}
  {{- with .Values.tlsSecret }}
      volumeMounts:
        - name: tls-secret
          mountPath: /tls
  volumes:
    - name: tls-secret
      secret:
        secretName: {{ . }}
  {{- end }}
