{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "duolog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labelsWith" (list . .Values.serviceMonitor.labels) | nindent 4 }}
spec:
  # job="duolog", as in the alert rules.
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "duolog.selector" . | nindent 6 }}
      app.kubernetes.io/component: headless
  endpoints:
    - port: {{ include "duolog.scheme" . }}
      path: /metrics
      scheme: {{ include "duolog.scheme" . }}
      interval: {{ .Values.serviceMonitor.interval | quote }}
      {{- if not .Values.plaintext }}
      tlsConfig:
        # Prometheus connects to the pod's address, which is not in the certificate.
        serverName: {{ dig "tls.node_name" "duolog-node" .Values.config | quote }}
        ca:
          secret: { name: {{ include "duolog.tlsSecret" . | quote }}, key: ca.crt }
      {{- if .Values.serviceMonitor.credentialsSecret }}
      basicAuth:
        username: { name: {{ .Values.serviceMonitor.credentialsSecret | quote }}, key: username }
        password: { name: {{ .Values.serviceMonitor.credentialsSecret | quote }}, key: password }
      {{- else if ne (dig "auth.public_metrics" false .Values.config | toString) "true" }}
      {{- fail "set serviceMonitor.credentialsSecret, or auth.public_metrics in config: /metrics requires a user" }}
      {{- end }}
      {{- end }}
{{- end }}
