{{- if .Values.ingress.enabled }}
{{- $name := printf "%s-console" (include "duolog.name" .) }}
{{- $host := required "set ingress.host to the name at which browsers reach the console" .Values.ingress.host }}
# A login is valid on every node, so the Service needs no session affinity.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
  {{- with .Values.ingress.serviceAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "duolog.serviceSpec" . | nindent 2 }}
  publishNotReadyAddresses: {{ .Values.ingress.publishNotReadyAddresses }}
  ports:
    - { name: https, port: 8090, targetPort: https, appProtocol: https }
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
  {{- with .Values.ingress.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  tls:
    - hosts: [{{ $host | quote }}]
      {{- with .Values.ingress.tlsSecret }}
      secretName: {{ . | quote }}
      {{- end }}
  rules:
    - host: {{ $host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service: { name: {{ $name }}, port: { name: https } }
{{- end }}
