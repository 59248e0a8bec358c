{{- if .Values.networkPolicy.enabled }}
{{- $default := ternary (list (dict "podSelector" dict)) list .Values.plaintext }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "duolog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "duolog.selector" . | nindent 6 }}
  # The chart does not know the addresses of DNS, the bucket and an OAuth provider, so it does not limit egress.
  policyTypes: [Ingress]
  ingress:
    # All ports, because the command line in a pod is a client of the other pods.
    - from:
        - podSelector:
            matchLabels: {{- include "duolog.selector" . | nindent 14 }}
        {{- if .Values.topics }}
        - podSelector:
            matchLabels: {{- include "duolog.topicsSelector" . | nindent 14 }}
        {{- end }}
    - ports:
        - port: 9092
        - port: 8081
        {{- range include "duolog.remotingPorts" . | fromYaml }}
        - port: {{ add 9876 . }}
        - port: {{ add 20876 . }}
        {{- end }}
      {{- with .Values.networkPolicy.clientsFrom | default $default }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    - ports:
        - port: 8090
      {{- with .Values.networkPolicy.httpFrom | default $default }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- if .Values.external.enabled }}
    # From everywhere, because a Service may replace the client's address.
    - ports:
        {{- range include "duolog.externalPorts" . | fromYaml }}
        - port: {{ .container }}
        {{- end }}
    {{- end }}
    {{- with .Values.networkPolicy.extraRules }}{{ toYaml . | nindent 4 }}{{ end }}
{{- end }}
