{{- if not .Values.existingCluster }}
# The operator fills it when the cluster is founded. Like the volumes, it outlives the release.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "gamay.secret" . }}
  labels: {{- include "gamay.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
{{- end }}
