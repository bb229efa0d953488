{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "process-hub.name" . }}
  labels: {{- include "process-hub.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "process-hub.selector" . | nindent 6 }}
{{- end }}
