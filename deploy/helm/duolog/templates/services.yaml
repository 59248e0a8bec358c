{{- $name := include "duolog.name" . -}}
{{- $scheme := include "duolog.scheme" . -}}
# Gives each pod its name.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labelsWith" (list . (dict "app.kubernetes.io/component" "headless")) | nindent 4 }}
  {{- with .Values.service.headlessAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "duolog.serviceSpec" . | nindent 2 }}
  clusterIP: None
  # A node is ready only after it has reached the others.
  publishNotReadyAddresses: true
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: rocketmq, port: 8081, targetPort: rocketmq }
    {{- range $port, $distance := include "duolog.remotingPorts" . | fromYaml }}
    - { name: {{ $port }}, port: {{ add 9876 $distance }}, targetPort: {{ add 9876 $distance }} }
    {{- end }}
    - { name: {{ $scheme }}, port: 8090, targetPort: {{ $scheme }} }
    - { name: nodes, port: 7070, targetPort: nodes }
---
# The bootstrap address of clients inside Kubernetes. Classic RocketMQ clients stay on it, because their routes name it.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "duolog.serviceSpec" . | nindent 2 }}
  ports:
    - { name: kafka, port: 9092, targetPort: kafka }
    - { name: rocketmq, port: 8081, targetPort: rocketmq }
    {{- range $port, $distance := include "duolog.remotingPorts" . | fromYaml }}
    - { name: {{ $port }}, port: {{ add 9876 $distance }}, targetPort: {{ ternary $port (add 20876 $distance) (eq $port "remoting") }} }
    {{- end }}
    - { name: {{ $scheme }}, port: 8090, targetPort: {{ $scheme }} }
{{- if .Values.external.enabled }}
{{- $external := .Values.external }}
{{- $services := list }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $services = append $services (dict "name" (printf "%s-%d" $name $ordinal) "ordinal" $ordinal "ports" (include "duolog.externalPodPorts" $)) }}
{{- end }}
{{- if or $external.bootstrap $external.remoting }}
{{- $ports := print (include "duolog.externalBootstrapPorts" $) (include "duolog.externalRemotingPorts" $) }}
{{- $services = append $services (dict "name" $name "ports" $ports) }}
{{- end }}
{{- range $service := $services }}
{{- $annotations := deepCopy $external.annotations }}
{{- if eq $external.type "LoadBalancer" }}
{{- $_ := set $annotations "external-dns.alpha.kubernetes.io/hostname" (printf "%s.%s" $service.name $external.host) }}
{{- end }}
{{- $annotations = mergeOverwrite $annotations (dig (dig "ordinal" "shared" $service | toString) dict $external.annotationsByService) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $service.name }}-external
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "duolog.labels" $ | nindent 4 }}
  {{- with $annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $external.type }}
  externalTrafficPolicy: {{ $external.externalTrafficPolicy }}
  {{- range $key, $value := pick $external "loadBalancerSourceRanges" "loadBalancerClass" }}
  {{- if and $value (eq $external.type "LoadBalancer") }}{{ dict $key $value | toYaml | nindent 2 }}{{ end }}
  {{- end }}
  {{- include "duolog.serviceSpec" $ | nindent 2 }}
  {{- if hasKey $service "ordinal" }}
    statefulset.kubernetes.io/pod-name: {{ $service.name }}
  # A node may lead a broker group before its pod is ready.
  publishNotReadyAddresses: true
  {{- end }}
  ports:
    {{- range $portName, $port := fromYaml $service.ports }}
    - name: {{ ternary $scheme $portName (eq $portName "http") }}
      port: {{ $port.service }}
      targetPort: {{ $port.container }}
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $port.node (dig "ordinal" 0 $service) }}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}
