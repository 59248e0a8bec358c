{{/* Short enough for the StatefulSet's revision label and for the suffixes of the Services. */}}
{{- define "duolog.name" -}}
{{- ternary .Release.Name (printf "%s-duolog" .Release.Name) (contains "duolog" .Release.Name) | trunc 50 | trimSuffix "-" -}}
{{- end }}

{{- define "duolog.selector" -}}
app.kubernetes.io/name: duolog
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "duolog.topicsSelector" -}}
app.kubernetes.io/name: duolog-topics
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "duolog.labels" -}}
{{ include "duolog.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The domain of the pods' names. */}}
{{- define "duolog.domain" -}}
{{ include "duolog.name" . }}-headless.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* The scheme of the HTTP port, which is also its name. */}}
{{- define "duolog.scheme" -}}
{{ ternary "http" "https" .Values.plaintext }}
{{- end }}

{{- define "duolog.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary (include "duolog.name" .) "default" .Values.serviceAccount.create) }}
{{- end }}

{{/* Takes a list of objects, and the defaults for their missing keys. Unlike `merge`, it keeps a nested value as it is. */}}
{{- define "duolog.withDefaults" -}}
{{- $items := deepCopy (first .) }}
{{- range $item := $items }}
{{- range $key, $value := last $ }}{{ if not (hasKey $item $key) }}{{ $_ := set $item $key $value }}{{ end }}{{ end }}
{{- end }}
{{- toYaml $items }}
{{- end }}

{{- define "duolog.tlsSecret" -}}
{{- if eq (empty .Values.tls.existingSecret) (not .Values.tls.certManager.enabled) -}}
{{- fail "set either tls.existingSecret or tls.certManager.enabled: the nodes need one certificate" -}}
{{- end -}}
{{- .Values.tls.existingSecret | default (printf "%s-tls" (include "duolog.name" .)) -}}
{{- end }}

{{- define "duolog.authSecret" -}}
{{- required "set auth.existingSecret to a Secret with the keys admin-password and secrets-key, or plaintext for a trial" .Values.auth.existingSecret -}}
{{- end }}

{{- define "duolog.externalHost" -}}
{{- required "set external.host to the name at which clients outside Kubernetes reach the nodes" .Values.external.host -}}
{{- end }}

{{/* The VIP port and the main port of each broker group: each name with its distance from the listener's first port. */}}
{{- define "duolog.remotingPorts" -}}
{{- range $group := until (dig "broker_groups" 4 .Values.config | int) }}
{{ ternary "remoting" (printf "vip-%d" $group) (eq $group 0) }}: {{ mul 3 $group }}
broker-{{ $group }}: {{ mul 3 $group | add 2 }}
{{- end }}
{{- end }}

{{/* The ports of each pod's external Service, by protocol. A pod's node port is node + ordinal. */}}
{{- define "duolog.externalPodPorts" -}}
{{- $external := .Values.external -}}
{{- if $external.enabled }}
kafka: {container: 19092, service: 9092, node: {{ $external.nodePorts.kafka }}}
rocketmq: {container: 18081, service: 8081, node: {{ $external.nodePorts.rocketmq }}}
{{- if $external.http }}
http: {container: 18090, service: 8090, node: {{ $external.nodePorts.http }}}
{{- end }}
{{- end }}
{{- end }}

{{/* The ports of the external Service for classic RocketMQ clients, by name. The first is `remoting`. */}}
{{- define "duolog.externalRemotingPorts" -}}
{{- $external := .Values.external -}}
{{- if and $external.enabled $external.remoting }}
{{- range $name, $distance := include "duolog.remotingPorts" . | fromYaml }}
{{ $name }}: {container: {{ add 19876 $distance }}, service: {{ add 9876 $distance }}, node: {{ add $external.nodePorts.remoting $distance }}}
{{- end }}
{{- end }}
{{- end }}

{{- define "duolog.externalPorts" -}}
{{ include "duolog.externalPodPorts" . }}
{{ include "duolog.externalRemotingPorts" . }}
{{- end }}

{{/* The names and addresses for which the node certificate must be valid, one per line. */}}
{{- define "duolog.certificateHosts" -}}
{{- $name := include "duolog.name" . -}}
*.{{ include "duolog.domain" . }}
{{ $name }}
{{ $name }}.{{ .Release.Namespace }}
{{ $name }}.{{ .Release.Namespace }}.svc
{{ $name }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
127.0.0.1
{{- if .Values.external.enabled }}
{{ if eq .Values.external.type "LoadBalancer" }}*.{{ end }}{{ include "duolog.externalHost" . }}
{{- end }}
{{- end }}
