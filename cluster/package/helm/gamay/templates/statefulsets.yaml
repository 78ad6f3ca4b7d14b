{{- $release := .Release.Name }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
{{- $seeds := .Values.existingCluster.seeds | default list }}
{{- $controllers := include "gamay.controllers" . | fromJson }}
{{- if $controllers.count }}
  {{- $seeds = append $seeds (printf "%s-seeds.%s.%s" $release $domain .Values.clusterDomain) }}
{{- end }}
{{- range include "gamay.sets" . | fromJsonArray }}
{{- $pool := .pool }}
{{- $isController := has "controller" $pool.roles }}
{{- $isBroker := has "broker" $pool.roles }}
{{- $hosts := list (printf "$(POD_NAME).%s-nodes.%s.%s" $release $domain $.Values.clusterDomain) }}
{{- range without $pool.roles "server" "minion" }}
  {{- $service := printf "%s-%s" $release . }}
  {{- $full := printf "%s.%s" $service $domain }}
  {{- $hosts = concat $hosts $.Values.allowedHosts (list $service (trimSuffix ".svc" $full) $full (printf "%s.%s" $full $.Values.clusterDomain)) }}
{{- end }}
{{- /* The broker's port first: a broker stays in its Service without a quorum. */}}
{{- $probed := ternary "broker" (ternary "controller" "server" $isController) $isBroker }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .name }}
  labels:
    {{- include "gamay.labels" $ | nindent 4 }}
    gamay/release: {{ quote $release }}
    gamay/pool: {{ quote .poolName }}
spec:
  replicas: {{ int64 .replicas }}
  serviceName: {{ $release }}-nodes
  # No controller is ready before most have started.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      gamay/set: {{ .name }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          gamay/release: {{ quote $release }}
          gamay/pool: {{ quote .poolName }}
      spec:
        accessModes: [ReadWriteOnce]
        storageClassName: {{ toJson $pool.storage.className }}
        resources:
          requests:
            storage: {{ $pool.storage.size }}
  template:
    metadata:
      labels:
        {{- include "gamay.labels" $ | nindent 8 }}
        gamay/release: {{ quote $release }}
        gamay/pool: {{ quote .poolName }}
        gamay/zone: {{ quote .zone }}
        gamay/set: {{ .name }}
        {{- range $pool.roles }}
        gamay/{{ . }}: "true"
        {{- end }}
      {{- with $pool.annotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      {{- include "gamay.podSpec" (dict "root" $ "settings" $pool) | nindent 6 }}
      serviceAccountName: {{ $release }}-node
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 120
      {{- $selector := set $pool.nodeSelector $.Values.zoneLabel .zone }}
      {{- with $pool.sku }}{{ $_ := set $selector $.Values.skuLabel . }}{{ end }}
      nodeSelector: {{ toJson $selector }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    gamay/set: {{ .name }}
      containers:
        - {{ include "gamay.container" $ | indent 10 | trim }}
          command: [gamay, kubernetes, start]
          # Settings are arguments, not a ConfigMap, so that a change reaches a pod only under its claim.
          args:
            - --data-dir=/var/lib/gamay
            - --address=$(POD_IP)
            - --operator=https://{{ $release }}-operator.{{ $domain }}
            - --credentials=/var/run/secrets/gamay
            - {{ include "gamay.literal" (printf "--profile=%s" $pool.profile) }}
            {{- range $sku, $profile := $.Values.skuProfiles }}
            {{- if or (not $pool.sku) (eq $pool.sku $sku) }}
            - {{ include "gamay.literal" (printf "--sku-profile=%s=%s" $sku $profile) }}
            {{- end }}
            {{- end }}
            - --
            - --roles={{ join "," $pool.roles }}
            - --host-id=$(NODE_NAME)
            - {{ printf "--allowed-host=%s" (join "," (uniq $hosts)) | toJson }}
            {{- with $seeds }}
            - {{ include "gamay.literal" (printf "--seeds=%s" (join "," .)) }}
            {{- end }}
            {{- if and $isController $.Values.deepStore }}
            - {{ include "gamay.literal" (printf "--deep-store=%s" $.Values.deepStore) }}
            {{- end }}
            {{- if and $.Values.resetAdmin (eq (printf "%s-0" .name) $controllers.first) }}
            - --reset-admin
            {{- end }}
            {{- range $flag, $value := $pool.flags }}
            {{- $text := ternary (toJson $value) (join "," $value) (kindIs "float64" $value) }}
            - {{ include "gamay.literal" (printf "--%s=%s" $flag $text) }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            # Not an emptyDir, for which `kubectl drain` would need a flag.
            - {name: TMPDIR, value: /var/lib/gamay/work}
            {{- range $pool.env }}
            - {{ toJson . }}
            {{- end }}
          {{- with $pool.envFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          resources: {{ toJson $pool.resources }}
          ports:
            - {name: control, containerPort: 8095, protocol: UDP}
            - {name: bulk, containerPort: 8096, protocol: UDP}
            - {name: query, containerPort: 8098, protocol: UDP}
            {{- if $isController }}
            - {name: controller, containerPort: 9000}
            {{- end }}
            {{- if $isBroker }}
            - {name: broker, containerPort: 8099}
            - {name: postgres, containerPort: 5432}
            - {name: flight, containerPort: 8815}
            {{- end }}
            {{- if has "server" $pool.roles }}
            - {name: grpc, containerPort: 8090}
            {{- end }}
            {{- if eq $probed "server" }}
            - {name: server, containerPort: 8097}
            {{- end }}
          startupProbe:
            httpGet: {scheme: HTTPS, port: {{ $probed }}, path: /health/liveness}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ div $pool.startupSeconds 2 }}
          livenessProbe:
            httpGet: {scheme: HTTPS, port: {{ $probed }}, path: /health/liveness}
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          readinessProbe:
            # With /health/readiness, one unavailable segment would take every broker out of the Service.
            httpGet: {scheme: HTTPS, port: {{ $probed }}, path: {{ eq $probed "server" | ternary "/health/readiness" "/health" }}}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 3
          {{- if or $isController $isBroker }}
          {{- include "gamay.leaveService" $ | nindent 10 }}
          {{- end }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/gamay}
            - {name: enrollment, mountPath: /var/run/secrets/gamay, readOnly: true}
            {{- range $pool.volumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - name: enrollment
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: gamay-operator, expirationSeconds: 3600}
              - configMap: {name: {{ $release }}-operator-ca}
        {{- range $pool.volumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
