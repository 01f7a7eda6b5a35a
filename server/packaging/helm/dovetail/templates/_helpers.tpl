{{- define "dovetail.name" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- /* The stateful set of the replicas. Its pods get a label with this name and 11 more characters, and a label holds 63. */ -}}
{{- define "dovetail.replicaSet" -}}
{{- include "dovetail.name" . | trunc 43 | trimSuffix "-" -}}-replicas
{{- end -}}

{{- define "dovetail.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "dovetail.labels" -}}
{{ include "dovetail.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-._" }}
{{- end -}}

{{- /* What all pods share. Together with dovetail.container, it meets the Pod Security Standard "restricted". */ -}}
{{- define "dovetail.pod" -}}
automountServiceAccountToken: false
# A service named dovetail would add variables that begin with DOVETAIL_, like those of the server.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  {{- with .Values.user }}
  runAsUser: {{ int64 . }}
  {{- end }}
  {{- with .Values.group }}
  runAsGroup: {{ int64 . }}
  fsGroup: {{ int64 . }}
  fsGroupChangePolicy: OnRootMismatch
  {{- end }}
  seccompProfile:
    type: RuntimeDefault
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{- define "dovetail.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end -}}

{{- /* A stateful set. Arguments: root, role (primary, replica or member), count, and the options of the role. */ -}}
{{- define "dovetail.servers" -}}
{{- $root := .root -}}
{{- $values := .root.Values -}}
{{- $name := include "dovetail.name" .root -}}
{{- $isReplica := eq .role "replica" -}}
{{- $service := ternary (printf "%s-replicas" $name) $name $isReplica -}}
{{- $isMember := eq .role "member" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ ternary (include "dovetail.replicaSet" $root) $name $isReplica }}
  labels:
    {{- include "dovetail.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
spec:
  replicas: {{ if $values.maintenance }}0{{ else }}{{ .count }}{{ end }}
  serviceName: {{ ternary (printf "%s-members" $name) $service $isMember }}
  # No member is ready until a majority runs, so they must not wait for each other.
  podManagementPolicy: Parallel
  {{- if $isMember }}
  # Gives a restarted member time to catch up before an update stops the next one.
  minReadySeconds: 10
  {{- end }}
  selector:
    matchLabels:
      {{- include "dovetail.selector" $root | nindent 6 }}
      app.kubernetes.io/component: {{ .role }}
  template:
    metadata:
      labels:
        {{- include "dovetail.labels" $root | nindent 8 }}
        app.kubernetes.io/component: {{ .role }}
      annotations:
        # New settings restart the servers.
        checksum/config: {{ include "dovetail.config" $root | sha256sum }}
    spec:
      {{- include "dovetail.pod" $root | nindent 6 }}
      # Saving the data takes time.
      terminationGracePeriodSeconds: 300
      containers:
        - name: dovetail
          {{- include "dovetail.container" $root | nindent 10 }}
          args:
            - /etc/dovetail/dovetail.conf
            {{- $checks := index ($values.config | default dict) "tls-check-hostnames" }}
            {{- if and $values.tlsSecret .options (kindIs "invalid" $checks) }}
            # The chart has chosen the host names below, so the certificate need not list them.
            - --tls-check-hostnames
            - "no"
            {{- end }}
            {{- range .options }}
            - {{ . | quote }}
            {{- end }}
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            {{- if $values.passwordSecret }}
            # Every user of the node could read a password in an argument.
            {{- range list "DOVETAIL_REQUIREPASS" "DOVETAIL_MASTERAUTH" "REDISCLI_AUTH" }}
            - name: {{ . }}
              valueFrom:
                secretKeyRef:
                  name: {{ $values.passwordSecret }}
                  key: password
            {{- end }}
            {{- end }}
          ports:
            - name: redis
              containerPort: 6379
          # A server that loads its data is alive, but not ready. A member stays alive without a primary.
          livenessProbe:
            exec:
              command: [dovetail-server, --check-alive]
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            exec:
              command: [dovetail-server, --check-ready]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            # The probes read this file too. With subPath, it keeps the settings that the server has started with,
            # so a wrong directive in an upgrade cannot fail the probes of all running servers.
            - name: config
              mountPath: /etc/dovetail/dovetail.conf
              subPath: dovetail.conf
            - name: socket
              mountPath: /run/dovetail
            {{- if $values.tlsSecret }}
            - name: tls-secret
              mountPath: /etc/dovetail/tls
            {{- end }}
            {{- with $values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: socket
          emptyDir: {}
        {{- with $values.tlsSecret }}
        - name: tls-secret
          secret:
            secretName: {{ . }}
        {{- end }}
        {{- with $values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- else }}
      {{- if $isMember }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "dovetail.selector" $root | nindent 20 }}
                    app.kubernetes.io/component: member
      {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $values.persistence.size }}
{{- end -}}

{{- define "dovetail.service" -}}
{{- $name := include "dovetail.name" .root -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ ternary (printf "%s-replicas" $name) $name (eq .role "replica") }}
  labels:
    {{- include "dovetail.labels" .root | nindent 4 }}
spec:
  type: {{ .root.Values.service.type }}
  selector:
    {{- include "dovetail.selector" .root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
  ports:
    - name: redis
      port: {{ .root.Values.service.port }}
      targetPort: redis
{{- end -}}
