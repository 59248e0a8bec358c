{{- $name := include "duolog.name" . -}}
{{- $scheme := include "duolog.scheme" . -}}
{{- $anyAddress := include "duolog.anyAddress" . -}}
{{- $hasExternalCertificate := and .Values.external.enabled .Values.external.tlsSecret -}}
{{- $externalPorts := pick (include "duolog.externalPorts" . | fromYaml) "http" "kafka" "remoting" "rocketmq" -}}
{{- $config := dict
  "cluster_name" $name
  "tls.certificate_path" "/etc/duolog/tls/tls.crt"
  "tls.key_path" "/etc/duolog/tls/tls.key"
  "tls.ca_path" "/etc/duolog/tls/ca.crt"
  "auth.authentication_enabled" true
  "auth.authorization_enabled" true
  "auth.init_user" .Values.auth.adminUser
-}}
{{- if eq (int .Values.replicas) 2 }}
  {{- fail "set replicas to 1, or to at least 3: two nodes lose their quorum when either of them stops" }}
{{- end }}
{{- if .Values.plaintext }}
  {{- if or .Values.auth.existingSecret .Values.tls.existingSecret .Values.tls.certManager.enabled }}
    {{- fail "set either plaintext, or auth and tls: plaintext turns both off" }}
  {{- end }}
  {{- if or .Values.external.enabled .Values.ingress.enabled }}
    {{- fail "plaintext allows neither external nor ingress, which would publish an open cluster: set auth and tls instead" }}
  {{- end }}
  {{- $config = dict "cluster_name" $name "listen.allow_insecure" true }}
{{- end }}
{{- if has "IPv6" .Values.ipFamilies }}
  {{- range $listener, $port := dict "kafka" 9092 "rocketmq" 8081 "remoting" 9876 "http" 8090 "grpc" 7070 }}
    {{- $_ := set $config (print "listen." $listener) (printf "%s:%d" $anyAddress $port) }}
  {{- end }}
{{- end }}
{{- with .Values.bucket }}
  {{- if and .url .existingClaim }}{{ fail "set either bucket.url or bucket.existingClaim: a cluster has one bucket" }}{{ end }}
  {{- $_ := set $config "bucket.url" (ternary .url "file:///var/backups/duolog/bucket" (empty .existingClaim)) }}
  {{- $options := list }}
  {{- range $key, $value := .options }}{{ $options = append $options (printf "%s=%v" $key $value) }}{{ end }}
  {{- if $options }}{{ $_ := set $config "bucket.options" (join "," $options) }}{{ end }}
{{- end }}
{{- range $index, $protocol := keys $externalPorts | sortAlpha }}
  {{- $port := get $externalPorts $protocol }}
  {{- $host := include "duolog.externalHost" $ }}
  {{- if contains ":" $host }}
    {{- if ne $.Values.external.type "NodePort" }}{{ fail "set external.host to a domain: each load balancer gets a name in it" }}{{ end }}
    {{- $host = printf "[%s]" $host }}
  {{- end }}
  {{- $isShared := eq $protocol "remoting" }}
  {{- $advertised := printf "%s.%s:%v" (ternary $name "$(POD_NAME)" $isShared) $host $port.service }}
  {{- if eq $.Values.external.type "NodePort" }}
    {{- if gt (int $.Values.replicas) 10 }}{{ fail "node ports have room for 10 pods: use external.type LoadBalancer" }}{{ end }}
    {{- /* Kubernetes cannot add, so the ordinal becomes the last digit. */}}
    {{- $advertised = printf "%s:%v" $host (ternary $port.node (printf "%d$(POD_INDEX)" (div $port.node 10)) $isShared) }}
  {{- end }}
  {{- $listener := dict "name" "external" "protocol" $protocol "address" (printf "%s:%v" $anyAddress $port.container) "advertised" $advertised }}
  {{- if $hasExternalCertificate }}
    {{- $listener = merge $listener (dict "certificate_path" "/etc/duolog/external-tls/tls.crt" "key_path" "/etc/duolog/external-tls/tls.key") }}
  {{- end }}
  {{- range $key, $value := $listener }}
    {{- $_ := set $config (printf "listeners.%d.%s" $index $key) $value }}
  {{- end }}
{{- end }}
{{- range $key, $value := omit .Values.config "broker_groups" }}
  {{- /* Helm reads numbers as floats, and would print large ones with an exponent. */}}
  {{- $_ := set $config $key (ternary (int64 $value) $value (kindIs "float64" $value)) }}
{{- end }}
{{- /* The listener behind the bootstrap Service. It follows the external listeners and those in `config`. */}}
{{- $index := regexFindAll `listeners\.\d+\.name` (keys $config | join " ") -1 | len }}
{{- $advertised := printf "%s.%s.svc.%s:9876" $name .Release.Namespace .Values.clusterDomain }}
{{- $isInsecure := dig "listen.allow_insecure" false $config }}
{{- range $key, $value := dict "name" "balanced" "protocol" "remoting" "address" (print $anyAddress ":20876") "advertised" $advertised "allow_insecure" $isInsecure }}
  {{- $_ := set $config (printf "listeners.%d.%s" $index $key) $value }}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
  {{- with .Values.statefulSetAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  replicas: {{ .Values.replicas }}
  updateStrategy: {{- toYaml .Values.updateStrategy | nindent 4 }}
  serviceName: {{ $name }}-headless
  # A cluster forms only when all of its nodes run. Updates still restart one pod at a time.
  podManagementPolicy: Parallel
  # Clients need time to find a restarted node before the next one stops.
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "duolog.selector" . | nindent 6 }}
  template:
    metadata: {{- include "duolog.podMetadata" (list . "duolog.selector") | nindent 6 }}
    spec:
      serviceAccountName: {{ include "duolog.serviceAccount" . | quote }}
      {{- include "duolog.podSpec" . | nindent 6 }}
      shareProcessNamespace: {{ ternary .Values.shareProcessNamespace (empty .Values.extraContainers) (kindIs "bool" .Values.shareProcessNamespace) }}
      {{- $shutdownWaitSeconds := div (dig "broker.shutdown_wait_max_ms" 60000 $config) 1000 }}
      terminationGracePeriodSeconds: {{ ternary 1 (add 60 .Values.stopWaitSeconds $shutdownWaitSeconds) .Values.maintenance }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      affinity:
        {{- with .Values.nodeAffinity }}
        nodeAffinity: {{- toYaml . | nindent 10 }}
        {{- end }}
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "duolog.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "duolog.selector" . | nindent 20 }}
          {{- end }}
      {{- with .Values.topologySpreadConstraints }}
      {{- $selector := dict "labelSelector" (dict "matchLabels" (include "duolog.selector" $ | fromYaml)) }}
      topologySpreadConstraints: {{- include "duolog.withDefaults" (list . $selector) | nindent 8 }}
      {{- end }}
      {{- with .Values.extraInitContainers }}
      initContainers: {{- include "duolog.withDefaults" (list . (pick $.Values "securityContext")) | nindent 8 }}
      {{- end }}
      containers:
        - name: duolog
          image: {{ include "duolog.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext: {{- toYaml .Values.securityContext | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          # The node takes the id of the entry with its pod's name.
          envFrom:
            - configMapRef: { name: {{ $name }}-nodes }
            {{- with .Values.bucket.existingSecret }}
            - secretRef: { name: {{ . | quote }} }
            {{- end }}
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: POD_INDEX
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            {{- with .Values.rackLabel }}
            - name: DUOLOG_RACK
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['{{ . }}']" } }
            {{- end }}
            {{- range $key, $value := $config }}
            - { name: DUOLOG_{{ $key | replace "." "_" | upper }}, value: {{ $value | quote }} }
            {{- end }}
            {{- if not .Values.plaintext }}
            {{- $authSecret := include "duolog.authSecret" . }}
            - name: DUOLOG_AUTH_INIT_USER_PASSWORD
              valueFrom: { secretKeyRef: { name: {{ $authSecret | quote }}, key: admin-password } }
            - name: DUOLOG_AUTH_INIT_USER_SECRET
              valueFrom: { secretKeyRef: { name: {{ $authSecret | quote }}, key: admin-signing-secret, optional: true } }
            - name: DUOLOG_AUTH_SECRETS_KEY
              valueFrom: { secretKeyRef: { name: {{ $authSecret | quote }}, key: secrets-key } }
            # For `kubectl exec POD -- duolog …`.
            - { name: DUOLOG_CLIENT_TLS_CA, value: $(DUOLOG_TLS_CA_PATH) }
            - { name: DUOLOG_CLIENT_TLS_CERT, value: $(DUOLOG_TLS_CERTIFICATE_PATH) }
            - { name: DUOLOG_CLIENT_TLS_KEY, value: $(DUOLOG_TLS_KEY_PATH) }
            - { name: DUOLOG_CLIENT_USERNAME, value: $(DUOLOG_AUTH_INIT_USER) }
            - { name: DUOLOG_CLIENT_PASSWORD, value: $(DUOLOG_AUTH_INIT_USER_PASSWORD) }
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: kafka, containerPort: 9092 }
            - { name: rocketmq, containerPort: 8081 }
            # The Services name the further remoting ports by number, so that adding a broker group restarts no pod.
            - { name: remoting, containerPort: 20876 }
            - { name: {{ $scheme }}, containerPort: 8090 }
            - { name: nodes, containerPort: 7070 }
            {{- range $portName, $port := $externalPorts }}
            - { name: {{ $portName }}-ext, containerPort: {{ $port.container }} }
            {{- end }}
          {{- if .Values.maintenance }}
          command: [sleep, infinity]
          {{- else }}
          # The image's default is an open development node.
          args: [start]
          {{- range $probe, $path := dict "startupProbe" "/live" "livenessProbe" "/live" "readinessProbe" "/health" }}
          {{- /* Rolling updates and the disruption budget rely on readiness, so that probe cannot be removed. */}}
          {{- if or (get $.Values $probe) (eq $probe "readinessProbe") }}
          {{ $probe }}:
            httpGet: { path: {{ $path }}, port: {{ $scheme }}, scheme: {{ upper $scheme }} }
            {{- with get $.Values $probe }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- end }}
          {{- end }}
          lifecycle:
            # The pod first leaves the bootstrap Service. On the SIGTERM that follows, the node drains: it transfers every
            # leadership, and waits for the route refresh of RocketMQ clients. `duolog cluster drain` would outlast the restart.
            preStop:
              # Before that, it waits until the cluster can do without it. A hook can delay a stop, but cannot prevent it.
              # Fewer than three nodes never can. Unlike the variables, the mounted list of nodes follows `replicas`.
              exec:
                command:
                  - sh
                  - -c
                  - test -e /etc/duolog/nodes/DUOLOG_NODES_2_ID && duolog cluster can-stop --id "$POD_INDEX" --wait {{ int .Values.stopWaitSeconds }} --timeout 10; sleep 5
          {{- end }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/duolog }
            {{- if .Values.bucket.existingClaim }}
            - { name: bucket, mountPath: /var/backups/duolog }
            {{- end }}
            {{- if not .Values.plaintext }}
            - { name: tls, mountPath: /etc/duolog/tls, readOnly: true }
            {{- end }}
            {{- if $hasExternalCertificate }}
            - { name: external-tls, mountPath: /etc/duolog/external-tls, readOnly: true }
            {{- end }}
            - { name: nodes, mountPath: /etc/duolog/nodes, readOnly: true }
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with .Values.extraContainers }}
        {{- include "duolog.withDefaults" (list . (pick $.Values "securityContext")) | nindent 8 }}
        {{- end }}
      volumes:
        - name: nodes
          configMap: { name: {{ $name }}-nodes }
        {{- if not .Values.plaintext }}
        - name: tls
          secret:
            secretName: {{ include "duolog.tlsSecret" . | quote }}
            # 0440. The files belong to root and to fsGroup.
            defaultMode: 288
        {{- end }}
        {{- if $hasExternalCertificate }}
        - name: external-tls
          secret: { secretName: {{ .Values.external.tlsSecret | quote }}, defaultMode: 288 }
        {{- end }}
        {{- with .Values.bucket.existingClaim }}
        - name: bucket
          persistentVolumeClaim: { claimName: {{ . | quote }} }
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size | quote }}
