{{- $name := printf "%s-operator" .Release.Name }}
{{- $credentials := include "gamay.operatorCredentials" . | fromJson }}
{{- $controllers := include "gamay.controllers" . | fromJson }}
{{- $urls := .Values.existingCluster.controllers | default list }}
{{- if $controllers.count }}
  {{- /* The Service is empty while all controllers are sick, as with full disks, although they may have a quorum. */}}
  {{- $urls = append $urls (printf "https://%s.%s-nodes.%s.svc.%s:9000" $controllers.first .Release.Name .Release.Namespace .Values.clusterDomain) }}
  {{- $urls = prepend $urls (printf "https://%s-controller.%s.svc:9000" .Release.Name .Release.Namespace) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
data: {{ toJson $credentials }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-ca
  labels: {{- include "gamay.labels" . | nindent 4 }}
data:
  ca.crt: {{ get $credentials "ca.crt" | b64dec | toJson }}
---
{{ include "gamay.webhooks" (dict "root" . "credentials" $credentials) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
spec:
  selector:
    gamay/operator: {{ quote .Release.Name }}
  ports:
    - {name: https, port: 443, targetPort: 8443}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      gamay/operator: {{ quote .Release.Name }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
spec:
  replicas: {{ int64 .Values.operator.replicas }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 100%}
  selector:
    matchLabels:
      gamay/operator: {{ quote .Release.Name }}
  template:
    metadata:
      labels:
        {{- include "gamay.labels" . | nindent 8 }}
        gamay/operator: {{ quote .Release.Name }}
      annotations:
        gamay/credentials-checksum: {{ toJson $credentials | sha256sum | quote }}
    spec:
      {{- include "gamay.podSpec" (dict "root" . "settings" .Values.operator) | nindent 6 }}
      serviceAccountName: {{ $name }}
      {{- with .Values.operator.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: {{ toJson .Values.zoneLabel }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              gamay/operator: {{ quote .Release.Name }}
      containers:
        - {{ include "gamay.container" . | indent 10 | trim }}
          command: [gamay, kubernetes, operator]
          args:
            - --listen=$(POD_IP)
            - --credentials=/var/run/secrets/gamay
            - --namespace={{ .Release.Namespace }}
            - --release={{ .Release.Name }}
            - --secret={{ include "gamay.secret" . }}
            - {{ include "gamay.literal" (printf "--controllers=%s" (join "," $urls)) }}
            - {{ include "gamay.literal" (printf "--zone-label=%s" .Values.zoneLabel) }}
            - {{ include "gamay.literal" (printf "--sku-label=%s" .Values.skuLabel) }}
            - --max-away-seconds={{ int64 .Values.maintenance.maxAwaySeconds }}
            {{- if .Values.maintenance.allowDowntime }}
            - --allow-downtime
            {{- end }}
            {{- if not .Values.existingCluster }}
            - --founder={{ $controllers.first }}
            - --expected-controllers={{ int64 $controllers.count }}
            {{- end }}
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
          resources: {{ toJson .Values.operator.resources }}
          ports:
            - {name: https, containerPort: 8443}
          # Independent of the cluster, which cannot start without the operator.
          readinessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /health}
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: {scheme: HTTPS, port: https, path: /health}
            timeoutSeconds: 10
            failureThreshold: 6
          {{- include "gamay.leaveService" . | nindent 10 }}
          volumeMounts:
            - {name: credentials, mountPath: /var/run/secrets/gamay, readOnly: true}
      volumes:
        - name: credentials
          secret: {secretName: {{ $name }}, defaultMode: 288} # 0440
