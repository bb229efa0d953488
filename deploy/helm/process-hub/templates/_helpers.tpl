{{/* The StatefulSet's name. Kubernetes appends 11 characters to it for a label of at most 63. */}}
{{- define "process-hub.name" -}}
{{- $name := ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) (contains .Chart.Name .Release.Name) | replace "." "-" }}
{{- if gt (len $name) 52 }}
{{- $name = printf "%s-%s" (trunc 43 $name) (sha256sum $name | trunc 8) }}
{{- end }}
{{- $name }}
{{- end }}

{{/* The cookie in base64. It is the same in all templates, and empty if an existing Secret cannot be looked up. */}}
{{- define "process-hub.cookie" -}}
{{- if not (hasKey .Values "renderedCookie") }}
{{- $secret := .Values.existingSecret | default (include "process-hub.name" .) | toString }}
{{- $cookie := dig "data" "cookie" "" (lookup "v1" "Secret" .Release.Namespace $secret) }}
{{- if not (or $cookie .Values.existingSecret) }}
{{- $cookie = randAlphaNum 48 | b64enc }}
{{- end }}
{{- $_ := set .Values "renderedCookie" $cookie }}
{{- end }}
{{- .Values.renderedCookie }}
{{- end }}

{{/*
A hash that changes with the pods' files. More people can read pods than Secrets, so the cookie keeps them from testing
guesses of the store's password. Without a cookie, the hash leaves the store's URL out.
*/}}
{{- define "process-hub.filesHash" -}}
{{- $cookie := include "process-hub.cookie" . }}
{{- $url := ternary .Values.store.url "" (ne $cookie "") }}
{{- list .Values.config .Values.children $url $cookie | toJson | sha256sum }}
{{- end }}

{{- define "process-hub.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "process-hub.labels" -}}
{{ include "process-hub.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- define "process-hub.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end }}

{{/*
The addresses to join. Under a quorum they are those of the first minReplicas pods. Later pods thus meet each other only
through one of these, and cannot found a second cluster while they are cut off.
*/}}
{{- define "process-hub.join" -}}
{{- $name := include "process-hub.name" . }}
{{- $all := printf "%s-nodes.%s.svc.%s:7401" $name .Release.Namespace .Values.clusterDomain }}
{{- if .Values.quorum.enabled }}
{{- $first := list }}
{{- range until (int .Values.quorum.minReplicas) }}
{{- $first = append $first (printf "%s-%d.%s" $name . $all) }}
{{- end }}
{{- join "," $first }}
{{- else }}
{{- $all }}
{{- end }}
{{- end }}

{{/* The host names of the admin API. */}}
{{- define "process-hub.hosts" -}}
{{- $name := include "process-hub.name" . }}
{{- $in := printf "%s.%s" $name .Release.Namespace }}
{{- concat (list $name $in (printf "%s.svc" $in) (printf "%s.svc.%s" $in .Values.clusterDomain)) .Values.admin.hosts | join "," }}
{{- end }}

{{/* Refuses the values that would lose the quorum, allow two, or leave the pods unable to start. */}}
{{- define "process-hub.check" -}}
{{- $replicas := int .Values.replicas }}
{{- if .Values.quorum.enabled }}
{{- $least := int .Values.quorum.minReplicas }}
{{- if lt $replicas $least }}
{{- fail (printf "replicas is %d, but the quorum needs at least %d: raise replicas, or lower quorum.minReplicas" $replicas $least) }}
{{- end }}
{{- if and (ge $replicas (mul 2 $least)) (or .Release.IsInstall (not .Values.persistence.enabled)) }}
{{- fail (printf "two groups of %d among %d new pods could each found a cluster: set quorum.minReplicas to at least %d, or install fewer replicas with persistence and scale up afterwards" $least $replicas (add1 (div $replicas 2))) }}
{{- end }}
{{- end }}
{{- $deployed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "process-hub.name" .) }}
{{- $before := dig "metadata" "annotations" "process-hub/min-replicas" "0" $deployed | int }}
{{- if lt $replicas $before }}
{{- fail (printf "the running nodes count at least %d, and %d could lose their quorum: first upgrade with the new quorum values and --wait, then lower replicas" $before $replicas) }}
{{- end }}
{{- if and (eq .Values.tls.source "certManager") (not .Values.tls.certManager.issuerRef.name) }}
{{- fail "tls.source is certManager: name the issuer in tls.certManager.issuerRef.name" }}
{{- end }}
{{- if and (eq .Values.tls.source "volume") (not .Values.tls.volume) }}
{{- fail "tls.source is volume: give the volume's source in tls.volume" }}
{{- end }}
{{- if and .Values.store.url .Values.store.existingSecret }}
{{- fail "store.url and store.existingSecret both name a store: give one" }}
{{- end }}
{{- if and (.Values.gateway).enabled (not .Values.args) (not .Values.gateway.existingSecret) }}
{{- fail "gateway.enabled: name the Secret that has gateway.toml in gateway.existingSecret" }}
{{- end }}
{{- if and (hasPrefix "sqlite:" .Values.store.url) (not (contains "one_machine" .Values.store.url)) }}
{{- fail "store.url: pods on several machines cannot share an SQLite file; use postgres:// or s3://" }}
{{- end }}
{{- end }}
