{{- include "process-hub.check" . }}
{{- $name := include "process-hub.name" . }}
{{- $tls := .Values.tls.source }}
{{- $store := or .Values.store.existingSecret (and .Values.store.url (printf "%s-store" $name)) }}
{{- /* An upgrade with --reuse-values may have no `gateway` at all. */}}
{{- $gatewaySecret := and (.Values.gateway).enabled .Values.gateway.existingSecret }}
{{- /* An upgrade with --reuse-values may lack the value. */}}
{{- $minReadySeconds := int (ternary .Values.minReadySeconds 15 (hasKey .Values "minReadySeconds")) }}
{{- $probeWaits := semverCompare "<1.34.0-0" .Capabilities.KubeVersion.Version }}
{{- if kindIs "bool" .Values.probeWaits }}{{ $probeWaits = .Values.probeWaits }}{{ end }}
{{- $ownVariables := dict }}
{{- range .Values.env }}{{ $_ := set $ownVariables .name true }}{{ end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "process-hub.labels" . | nindent 4 }}
  {{- if .Values.quorum.enabled }}
  annotations:
    process-hub/min-replicas: {{ int .Values.quorum.minReplicas | quote }}
  {{- end }}
spec:
  replicas: {{ int .Values.replicas }}
  serviceName: {{ $name }}-nodes
  # No pod gets ready without a quorum, so they must start together. Updates still replace one at a time.
  podManagementPolicy: Parallel
  minReadySeconds: {{ $minReadySeconds }}
  selector:
    matchLabels: {{- include "process-hub.selector" . | nindent 6 }}
  # Nothing below depends on `replicas`, so scaling restarts no pod.
  template:
    metadata:
      labels:
        {{- include "process-hub.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        process-hub/files: {{ include "process-hub.filesHash" . | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      terminationGracePeriodSeconds: {{ add .Values.leaveDelay .Values.leaveTimeout 10 }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- range $key := list "serviceAccountName" "priorityClassName" "imagePullSecrets" "nodeSelector" "tolerations" "topologySpreadConstraints" "affinity" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      {{- if not .Values.affinity }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "process-hub.selector" . | nindent 20 }}
      {{- end }}
      {{- if eq $tls "generated" }}
      initContainers:
        # The certificate is made only when its pod starts, so it must outlast the pod.
        - name: certificate
          image: {{ .Values.tls.generated.image | default (include "process-hub.image" .) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [process-hub, certificate]
          args:
            - --name=$(POD_NAME)
            - --cluster={{ .Values.cluster }}
            - --authority=/etc/process-hub/authority
            - --out=/etc/process-hub/tls
            - --days=3650
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - { name: authority, mountPath: /etc/process-hub/authority, readOnly: true }
            - { name: tls, mountPath: /etc/process-hub/tls }
      {{- end }}
      containers:
        - name: node
          image: {{ include "process-hub.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          {{- with .Values.command }}
          command: {{- toYaml . | nindent 12 }}
          {{- end }}
          args:
            {{- if .Values.args }}
            {{- toYaml .Values.args | nindent 12 }}
            {{- else }}
            - node
            - --name=$(POD_NAME)
            - --cluster=$(NODE_CLUSTER)
            - --listen=$(POD_IP):7401
            - --join=$(NODE_JOIN)
            - --partition=$(NODE_PARTITION)
            - --cookie-file=$(NODE_COOKIE_FILE)
            - {{ eq $tls "none" | ternary "--accept-plaintext" "--tls=$(NODE_TLS_DIR)" }}
            - --admin={{ .Values.admin.address }}:7501
            - --admin-host={{ include "process-hub.hosts" . }}
            - --admin-token-file=$(PROCESS_HUB_TOKEN_FILE)
            - --leave-delay={{ int .Values.leaveDelay }}
            - --leave-timeout={{ int .Values.leaveTimeout }}
            - --config=/etc/process-hub/files/config.toml
            {{- if .Values.children }}
            - --children=/etc/process-hub/files/children.toml
            {{- end }}
            {{- if .Values.persistence.enabled }}
            - --data-dir=$(NODE_DATA_DIR)
            {{- end }}
            {{- if $store }}
            - --store-file=$(NODE_STORE_FILE)
            {{- end }}
            {{- if $gatewaySecret }}
            - --gateway=$(NODE_GATEWAY_FILE)
            {{- end }}
            {{- end }}
            {{- with .Values.extraArgs }}{{ toYaml . | nindent 12 }}{{ end }}
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: NODE_CLUSTER, value: {{ quote .Values.cluster }} }
            - { name: NODE_JOIN, value: {{ include "process-hub.join" . | quote }} }
            {{- $majority := printf "majority:%d" (int .Values.quorum.minReplicas) }}
            - { name: NODE_PARTITION, value: {{ .Values.quorum.enabled | ternary $majority "divergence" | quote }} }
            - { name: NODE_COOKIE_FILE, value: /etc/process-hub/secrets/cookie }
            - { name: PROCESS_HUB_TOKEN_FILE, value: /etc/process-hub/secrets/token }
            {{- if not $ownVariables.PROCESS_HUB_LEAVE_DELAY }}
            - { name: PROCESS_HUB_LEAVE_DELAY, value: "{{ int .Values.leaveDelay }}s" }
            {{- end }}
            {{- if not $ownVariables.PROCESS_HUB_LEAVE_TIMEOUT }}
            - { name: PROCESS_HUB_LEAVE_TIMEOUT, value: "{{ int .Values.leaveTimeout }}s" }
            {{- end }}
            {{- if ne $tls "none" }}
            - { name: NODE_TLS_DIR, value: /etc/process-hub/tls }
            {{- end }}
            {{- if .Values.persistence.enabled }}
            # The volume's root belongs to another user.
            - { name: NODE_DATA_DIR, value: /var/lib/process-hub/data }
            {{- end }}
            {{- if $store }}
            - { name: NODE_STORE_FILE, value: /etc/process-hub/store/url }
            {{- end }}
            {{- if $gatewaySecret }}
            - { name: NODE_GATEWAY_FILE, value: /etc/process-hub/gateway/gateway.toml }
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - { name: nodes, containerPort: 7401 }
            - { name: admin, containerPort: 7501 }
            {{- if (.Values.gateway).enabled }}
            - { name: gateway, containerPort: 7601 }
            {{- end }}
          startupProbe:
            httpGet: { path: /v1/health, port: admin }
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet: { path: /v1/health, port: admin }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /v1/ready, port: admin }
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 2
            {{- if $probeWaits }}
            # This version of Kubernetes ignores minReadySeconds under the policy Parallel, so the probe waits instead.
            successThreshold: {{ add1 $minReadySeconds }}
            {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - { name: secrets, mountPath: /etc/process-hub/secrets, readOnly: true }
            - { name: files, mountPath: /etc/process-hub/files, readOnly: true }
            - { name: data, mountPath: /var/lib/process-hub }
            - { name: tmp, mountPath: /tmp }
            {{- if ne $tls "none" }}
            - { name: tls, mountPath: /etc/process-hub/tls, readOnly: true }
            {{- end }}
            {{- if $store }}
            - { name: store, mountPath: /etc/process-hub/store, readOnly: true }
            {{- end }}
            {{- if $gatewaySecret }}
            - { name: gateway, mountPath: /etc/process-hub/gateway, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - { name: secrets, secret: { secretName: {{ .Values.existingSecret | default $name | quote }}, defaultMode: 0440 } }
        - { name: files, configMap: { name: {{ $name }} } }
        - { name: tmp, emptyDir: {} }
        {{- if not .Values.persistence.enabled }}
        - { name: data, emptyDir: {} }
        {{- end }}
        {{- if eq $tls "generated" }}
        - { name: authority, secret: { secretName: {{ $name }}-authority, defaultMode: 0440 } }
        - { name: tls, emptyDir: { medium: Memory } }
        {{- else if eq $tls "certManager" }}
        - { name: tls, secret: { secretName: {{ $name }}-tls, defaultMode: 0440 } }
        {{- else if eq $tls "volume" }}
        - name: tls
          {{- toYaml .Values.tls.volume | nindent 10 }}
        {{- end }}
        {{- if $store }}
        - { name: store, secret: { secretName: {{ quote $store }}, defaultMode: 0440 } }
        {{- end }}
        {{- if $gatewaySecret }}
        - { name: gateway, secret: { secretName: {{ quote $gatewaySecret }}, defaultMode: 0440 } }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  {{- if .Values.persistence.enabled }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote .Values.persistence.size }} }
  {{- end }}
