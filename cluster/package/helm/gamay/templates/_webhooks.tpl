{{/* Takes the root context and the data of the operator's Secret. */}}
{{- define "gamay.webhooks" -}}
{{- $release := .root.Release.Name -}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "gamay.globalName" .root }}
  labels: {{- include "gamay.labels" .root | nindent 4 }}
webhooks:
  - name: evictions.maintenance.gamay
    {{- include "gamay.webhook" . | nindent 4 }}
    rules:
      - {operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods/eviction], scope: Namespaced}
    # An Eviction does not carry the labels of its pod.
    matchConditions:
      - name: pod-of-a-pool
        expression: request.name.matches('^{{ $release }}-.+-.+-[0-9]+$') && !request.name.startsWith('{{ $release }}-operator-')
  # Rolling updates and scale-downs delete pods without evicting them.
  - name: deletions.maintenance.gamay
    {{- include "gamay.webhook" . | nindent 4 }}
    rules:
      - {operations: [DELETE], apiGroups: [""], apiVersions: [v1], resources: [pods], scope: Namespaced}
    objectSelector:
      matchLabels:
        gamay/release: {{ quote $release }}
      matchExpressions:
        - {key: gamay/skip-gate, operator: NotIn, values: ["true"]}
    # The API server decides these itself, so they hold while the operator is down.
    matchConditions:
      - name: not-the-final-delete
        expression: "!has(oldObject.metadata.deletionTimestamp)"
      - name: running
        expression: oldObject.status.phase == 'Running'
      - name: namespace-stays
        expression: request.userInfo.username != 'system:serviceaccount:kube-system:namespace-controller'
{{- end }}

{{- define "gamay.webhook" -}}
admissionReviewVersions: [v1]
sideEffects: NoneOnDryRun
failurePolicy: Fail
timeoutSeconds: 25
namespaceSelector:
  matchLabels:
    kubernetes.io/metadata.name: {{ quote .root.Release.Namespace }}
  matchExpressions:
    - {key: gamay/skip-gate, operator: NotIn, values: ["true"]}
clientConfig:
  caBundle: {{ get .credentials "ca.crt" }}
  service:
    name: {{ .root.Release.Name }}-operator
    namespace: {{ quote .root.Release.Namespace }}
    path: /admit/{{ get .credentials "webhook-key" | b64dec }}
{{- end }}
