{{- $operator := printf "%s-operator" .Release.Name }}
{{- range list "node" "operator" }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{- include "gamay.labels" $ | nindent 4 }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $operator }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [get, list]}
  - {apiGroups: [""], resources: [pods/status], verbs: [patch]}
  - {apiGroups: [apps], resources: [statefulsets], verbs: [list]}
  # The operator creates this Secret. As part of the chart, a forced upgrade or rollback would empty it.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "gamay.secret" . | quote }}]
    verbs: [get{{ if not .Values.existingCluster }}, create, patch{{ end }}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "gamay.globalName" . }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
{{- range $kind, $name := dict "Role" $operator "ClusterRole" (include "gamay.globalName" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $name }}
  labels: {{- include "gamay.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: {{ $kind }}, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $operator }}, namespace: {{ quote $.Release.Namespace }}}
{{- end }}
