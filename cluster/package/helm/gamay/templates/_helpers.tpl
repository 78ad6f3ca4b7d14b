{{- define "gamay.labels" -}}
app.kubernetes.io/name: gamay
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* Cluster-scoped objects need the namespace in their names. */}}
{{- define "gamay.globalName" -}}
gamay.{{ .Release.Namespace }}.{{ .Release.Name }}
{{- end }}

{{- define "gamay.secret" -}}
{{ .Values.existingCluster.secret | default (printf "%s-admin" .Release.Name) }}
{{- end }}

{{/* A JSON list with one entry for each pool and zone. */}}
{{- define "gamay.sets" -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]*$" .Release.Name) }}
  {{- fail "the release name must start with a letter and have no dots, because it names Services" }}
{{- end }}
{{- $sets := list }}
{{- $names := dict }}
{{- range $poolName, $given := .Values.pools }}
{{- if $given }}
  {{- if hasPrefix "operator-" (printf "%s-" $poolName) }}
    {{- fail (printf "pools.%s: the name is reserved for the operator" $poolName) }}
  {{- end }}
  {{- $pool := mergeOverwrite (deepCopy $.Values.defaults) (deepCopy $given) }}
  {{- range list $.Values.zoneLabel $.Values.skuLabel }}
    {{- if hasKey $pool.nodeSelector . }}
      {{- fail (printf "pools.%s: select %s with replicasPerZone or sku, not with nodeSelector" $poolName .) }}
    {{- end }}
  {{- end }}
  {{- $counts := $pool.replicasPerZone }}
  {{- if not (kindIs "map" $counts) }}
    {{- $counts = dict }}
    {{- range $.Values.zones }}{{ $_ := set $counts . $pool.replicasPerZone }}{{ end }}
  {{- end }}
  {{- range $zone, $count := $counts }}
    {{- if not (has $zone $.Values.zones) }}
      {{- fail (printf "pools.%s.replicasPerZone: %s is not in zones" $poolName $zone) }}
    {{- end }}
    {{- $name := printf "%s-%s-%s" $.Release.Name $poolName (regexReplaceAll "[._]" (lower $zone) "-") }}
    {{- if or (gt (len $name) 52) (hasKey $names $name) }}
      {{- fail (printf "the StatefulSet name %s is not unique or is over 52 characters; rename the release or the pool" $name) }}
    {{- end }}
    {{- $_ := set $names $name true }}
    {{- $sets = append $sets (dict "name" $name "poolName" $poolName "zone" $zone "replicas" $count "pool" $pool) }}
  {{- end }}
{{- end }}
{{- end }}
{{- toJson $sets }}
{{- end }}

{{/* JSON with the number of controller pods, and the name of the first. */}}
{{- define "gamay.controllers" -}}
{{- $count := 0 }}
{{- $first := "" }}
{{- range include "gamay.sets" . | fromJsonArray }}
  {{- if and (has "controller" .pool.roles) .replicas }}
    {{- $count = add $count .replicas }}
    {{- $first = $first | default (printf "%s-0" .name) }}
  {{- end }}
{{- end }}
{{- if not (or $count .Values.existingCluster.controllers) }}
  {{- fail "there is no controller: add a pool with that role, or set existingCluster.controllers" }}
{{- end }}
{{- if and (or .Values.deepStore .Values.resetAdmin) (not $count) }}
  {{- fail "deepStore and resetAdmin need a pool of controllers; set them on a controller of the existing cluster" }}
{{- end }}
{{- toJson (dict "count" $count "first" $first) }}
{{- end }}

{{/* An argument in which the kubelet expands no $(VARIABLE). */}}
{{- define "gamay.literal" -}}
{{ replace "$" "$$" . | toJson }}
{{- end }}

{{/* Takes the root context and the settings of a pool or of the operator. */}}
{{- define "gamay.podSpec" -}}
{{- $values := .root.Values -}}
enableServiceLinks: false
# As process 1, Gamay would ignore SIGTERM until it has started.
shareProcessNamespace: true
securityContext:
  runAsNonRoot: true
  runAsUser: {{ int64 $values.securityContext.userId }}
  runAsGroup: {{ int64 $values.securityContext.userId }}
  fsGroup: {{ int64 $values.securityContext.userId }}
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    {{- if and .settings.roles $values.securityContext.seccompLocalhostProfile }}
    type: Localhost
    localhostProfile: {{ toJson $values.securityContext.seccompLocalhostProfile }}
    {{- else }}
    type: RuntimeDefault
    {{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ toJson . }}
  {{- end }}
{{- end }}
{{- with .settings.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- with .settings.priorityClassName }}
priorityClassName: {{ toJson . }}
{{- end }}
{{- end }}

{{- define "gamay.container" -}}
name: gamay
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | toJson }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* Keeps a pod serving until every proxy has taken it out of its Service. */}}
{{- define "gamay.leaveService" -}}
lifecycle:
  preStop:
    sleep: {seconds: 5}
{{- end }}

{{/* JSON with the data of the operator's Secret. Include it only once: a first install generates new keys each time. */}}
{{- define "gamay.operatorCredentials" -}}
{{- $name := printf "%s-operator" .Release.Name }}
{{- $stored := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- $plain := .Values.operator.credentials }}
{{- if not (or $plain $stored) }}
  {{- $ca := genCA "gamay-operator-ca" 7300 }}
  {{- $pair := genSignedCert $name nil (list (printf "%s.%s.svc" $name .Release.Namespace)) 7300 $ca }}
  {{- $plain = dict "ca.crt" $ca.Cert "tls.crt" $pair.Cert "tls.key" $pair.Key "webhook-key" (lower (randAlphaNum 48)) }}
{{- end }}
{{- $data := dict }}
{{- range $key, $value := $plain }}{{ $_ := set $data $key (b64enc $value) }}{{ end }}
{{- toJson ($data | default $stored) }}
{{- end }}
