{{- $ports := dict "controller" (dict "controller" 9000) "broker" (dict "broker" 8099 "postgres" 5432 "flight" 8815) }}
{{- range $role, $service := .Values.services }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ $role }}
  labels: {{- include "gamay.labels" $ | nindent 4 }}
  annotations: {{ toJson $service.annotations }}
spec:
  type: {{ $service.type }}
  sessionAffinity: {{ $service.sessionAffinity }}
  selector:
    gamay/release: {{ quote $.Release.Name }}
    gamay/{{ $role }}: "true"
  ports:
    {{- range $name, $port := get $ports $role }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- end }}
{{- /* `nodes` gives each pod a DNS name. `seeds` finds the controllers when all addresses have changed and none is ready. */}}
{{- range list "nodes" "seeds" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{- include "gamay.labels" $ | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    gamay/release: {{ quote $.Release.Name }}
    {{- if eq . "seeds" }}
    gamay/controller: "true"
    {{- end }}
  ports:
    - {name: control, port: 8095, protocol: UDP}
{{- end }}
