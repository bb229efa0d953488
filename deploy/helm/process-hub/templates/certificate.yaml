{{- if eq .Values.tls.source "certManager" }}
{{- $name := include "process-hub.name" . }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  labels: {{- include "process-hub.labels" . | nindent 4 }}
spec:
  secretName: {{ $name }}-tls
  issuerRef: {{- toYaml .Values.tls.certManager.issuerRef | nindent 4 }}
  commonName: {{ $name }}
  privateKey: { algorithm: ECDSA, size: 256, rotationPolicy: Always }
  usages: [digital signature, server auth, client auth]
  uris:
    {{- range until (max .Values.replicas .Values.tls.certManager.maxReplicas | int) }}
    - processhub://{{ $.Values.cluster }}/{{ $name }}-{{ . }}
    {{- end }}
{{- end }}
