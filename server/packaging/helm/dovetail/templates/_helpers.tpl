{{- define "dovetail.name" -}}
{{- if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 50 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "dovetail.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "dovetail.labels" -}}
{{ include "dovetail.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version }}
{{- end -}}

{{- /* A stateful set. Arguments: root, role (primary, replica or member), count, and the options of the role. */ -}}
{{- define "dovetail.servers" -}}
{{- $root := .root -}}
{{- $values := .root.Values -}}
{{- $name := include "dovetail.name" .root -}}
{{- $own := ternary (printf "%s-replicas" $name) $name (eq .role "replica") -}}
{{- $isMember := eq .role "member" -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $own }}
  labels:
    {{- include "dovetail.labels" $root | nindent 4 }}
    app.kubernetes.io/component: {{ .role }}
spec:
  replicas: {{ .count }}
  serviceName: {{ ternary (printf "%s-members" $name) $own $isMember }}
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
        checksum/config: {{ toYaml $values.config | sha256sum }}
    spec:
      automountServiceAccountToken: false
      # Saving the data takes time.
      terminationGracePeriodSeconds: 300
      {{- with $values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        {{- with $values.user }}
        runAsUser: {{ . }}
        {{- end }}
        {{- with $values.group }}
        runAsGroup: {{ . }}
        fsGroup: {{ . }}
        fsGroupChangePolicy: OnRootMismatch
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: dovetail
          image: "{{ $values.image.repository }}:{{ $values.image.tag | default $root.Chart.AppVersion }}"
          imagePullPolicy: {{ $values.image.pullPolicy }}
          args:
            - /etc/dovetail/dovetail.conf
            {{- range .options }}
            - {{ . | quote }}
            {{- end }}
          {{- with $values.passwordSecret }}
          # Every user of the node could read an argument. The probes get these variables too.
          env:
            - name: DOVETAIL_REQUIREPASS
              valueFrom:
                secretKeyRef:
                  name: {{ . }}
                  key: password
            - name: DOVETAIL_MASTERAUTH
              valueFrom:
                secretKeyRef:
                  name: {{ . }}
                  key: password
          {{- end }}
          ports:
            - name: redis
              containerPort: 6379
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # A server that loads its data is alive, but not ready. A member stays alive without a primary.
          livenessProbe:
            exec:
              command: [/usr/bin/dovetail-server, --check-alive]
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            exec:
              command: [/usr/bin/dovetail-server, --check-ready]
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            {{- toYaml $values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            - name: config
              mountPath: /etc/dovetail
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
      {{- with $values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $values.tolerations }}
      tolerations:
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
