apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "process-hub.name" . }}
  labels: {{- include "process-hub.labels" . | nindent 4 }}
data:
  config.toml: {{ toJson .Values.config }}
  children.toml: {{ toJson .Values.children }}
