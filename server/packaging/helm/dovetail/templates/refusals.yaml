{{- /* Refuses values that cannot work, and changes that the chart cannot carry out, before Helm changes anything. */ -}}
{{- $name := include "dovetail.name" . -}}
{{- $replicaSet := include "dovetail.replicaSet" . -}}
{{- $members := int .Values.members -}}
{{- $guide := "See docs/operations/kubernetes.md" -}}

{{- /* The chart generates no password, because GitOps tools would replace it in every sync. */ -}}
{{- if and (not .Values.passwordSecret) (kindIs "invalid" (index (.Values.config | default dict) "protected-mode")) -}}
  {{- fail (printf "the servers have no password: run `kubectl create secret generic db-password --namespace %s --from-literal=password=PASSWORD`, and add `--set passwordSecret=db-password`. To let in everyone who reaches the service, add `--set config.protected-mode=no` instead. %s" .Release.Namespace $guide) -}}
{{- end -}}

{{- if and $members (or (lt $members 3) (gt $members 15)) -}}
  {{- fail "members must be 3 to 15, or 0 for a primary without failover" -}}
{{- end -}}
{{- if and $members .Values.replicas -}}
  {{- fail "set either members or replicas: the members that are not the primary are its replicas" -}}
{{- end -}}
{{- if gt (int .Values.minReplicasToWrite) (int .Values.replicas) -}}
  {{- fail "minReplicasToWrite must not exceed replicas, or the primary refuses all writes. Members do not need it" -}}
{{- end -}}

{{- with .Values.history -}}
  {{- if not (regexMatch "^[1-9][0-9]*[smhd]$" (toString .)) -}}
    {{- fail "history must be an age, such as 7d or 12h, or empty" -}}
  {{- end -}}
  {{- if not (has ($.Values.config).appendonly (list "yes" true)) -}}
    {{- fail "history needs the AOF: set config.appendonly to yes" -}}
  {{- end -}}
{{- end -}}

{{- range $directive, $instead := dict "dir" "persistence" "port" "service.port" "quorum-members" "members" "requirepass" "passwordSecret" -}}
  {{- if hasKey ($.Values.config | default dict) $directive -}}
    {{- fail (printf "the chart sets %s itself: remove it from config, and use %s" $directive $instead) -}}
  {{- end -}}
{{- end -}}

{{- $size := include "dovetail.mebibytes" .Values.persistence.size | int64 -}}
{{- $roles := list -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
  {{- if regexMatch (printf "^data-(%s|%s)-[0-9]+$" $name $replicaSet) .metadata.name -}}
    {{- $roles = append $roles (dig "labels" "app.kubernetes.io/component" "" .metadata) -}}
    {{- $requested := .spec.resources.requests.storage -}}
    {{- if lt (include "dovetail.mebibytes" $requested | int64) $size -}}
      {{- fail (printf "the chart cannot enlarge the volume %s: keep persistence.size=%s. %s" .metadata.name $requested $guide) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /*
The members remember each other in their volumes. Without a stateful set, the claims of an earlier installation tell
their number, except that a claim that was made by hand has no role.
*/ -}}
{{- $installedMembers := $members -}}
{{- $servers := (lookup "apps/v1" "StatefulSet" .Release.Namespace $name).spec -}}
{{- if $servers -}}
  {{- $arguments := join " " (first $servers.template.spec.containers).args -}}
  {{- $installedMembers = len (regexFindAll "[.]svc:6379" $arguments -1) -}}
{{- else if and $roles (not (has "" $roles)) -}}
  {{- $installedMembers = len (without $roles "primary" "replica") -}}
{{- end -}}
{{- if ne $installedMembers $members -}}
  {{- fail (printf "the chart cannot change the number of members: the existing volumes are for members=%d. %s" $installedMembers $guide) -}}
{{- end -}}

{{- range list $name $replicaSet -}}
  {{- with (lookup "apps/v1" "StatefulSet" $.Release.Namespace .).spec -}}
    {{- /* Kubernetes refuses these two as well, but only after Helm has changed the other objects. */ -}}
    {{- $claim := (first .volumeClaimTemplates).spec -}}
    {{- $requested := $claim.resources.requests.storage -}}
    {{- if ne (include "dovetail.mebibytes" $requested | int64) $size -}}
      {{- fail (printf "the chart cannot resize its volumes: keep persistence.size=%s. %s" $requested $guide) -}}
    {{- end -}}
    {{- $class := $claim.storageClassName | default "" -}}
    {{- if ne $class ($.Values.persistence.storageClass | default "") -}}
      {{- fail (printf "the chart cannot move its volumes: keep persistence.storageClass=%q. %s" $class $guide) -}}
    {{- end -}}

    {{- /* The first member to restart could not talk to the others, so the update would never get to them. */ -}}
    {{- if and $members .replicas (not $.Values.maintenance) -}}
      {{- $passwordSecret := "" -}}
      {{- range (first .template.spec.containers).env -}}
        {{- if eq .name "DOVETAIL_REQUIREPASS" }}{{ $passwordSecret = .valueFrom.secretKeyRef.name }}{{ end -}}
      {{- end -}}
      {{- if ne $passwordSecret ($.Values.passwordSecret | default "") -}}
        {{- fail (printf "running members cannot change passwordSecret: set maintenance=true too, or change the password in its secret. %s" $guide) -}}
      {{- end -}}

      {{- $hasTls := false -}}
      {{- range .template.spec.volumes -}}
        {{- if eq .name "tls-secret" }}{{ $hasTls = true }}{{ end -}}
      {{- end -}}
      {{- if ne $hasTls (not (empty $.Values.tlsSecret)) -}}
        {{- fail (printf "running members cannot add or remove tlsSecret: set maintenance=true too. %s" $guide) -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
