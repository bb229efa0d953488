{{- $name := include "process-hub.name" . }}
{{- if not .Values.existingSecret }}
{{- $kept := dig "data" dict (lookup "v1" "Secret" .Release.Namespace $name) }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "process-hub.labels" . | nindent 4 }}
data:
  cookie: {{ include "process-hub.cookie" . | quote }}
  token: {{ $kept.token | default (randAlphaNum 48 | b64enc) | quote }}
{{- end }}
{{- if eq .Values.tls.source "generated" }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-authority
  labels: {{- include "process-hub.labels" . | nindent 4 }}
data:
  {{- with dig "data" dict (lookup "v1" "Secret" .Release.Namespace (printf "%s-authority" $name)) }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- $authority := genCA (printf "ProcessHub authority %s" (randAlphaNum 16)) 3650 }}
  authority.pem: {{ b64enc $authority.Cert }}
  authority.key: {{ b64enc $authority.Key }}
  {{- end }}
{{- end }}
{{- with .Values.store.url }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-store
  labels: {{- include "process-hub.labels" $ | nindent 4 }}
data:
  url: {{ b64enc . | quote }}
{{- end }}
