{{- if .Values.tls.certManager.enabled }}
{{- $name := include "duolog.name" . }}
{{- if not .Values.tls.certManager.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-self-signed
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}-ca
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  isCA: true
  commonName: {{ $name }} CA
  secretName: {{ $name }}-ca
  duration: 87600h
  # A new key would break the trust between the nodes, and that of all clients.
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Never }
  issuerRef: { kind: Issuer, name: {{ $name }}-self-signed }
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $name }}-ca
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  ca: { secretName: {{ $name }}-ca }
---
{{- end }}
{{- $nodeName := dig "tls.node_name" "duolog-node" .Values.config }}
{{- $names := list $nodeName }}
{{- $addresses := list }}
{{- range include "duolog.certificateHosts" . | splitList "\n" }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  commonName: {{ $nodeName | quote }}
  secretName: {{ include "duolog.tlsSecret" . }}
  dnsNames: {{- toYaml (uniq $names) | nindent 4 }}
  ipAddresses: {{- toYaml (uniq $addresses) | nindent 4 }}
  usages: [digital signature, server auth, client auth]
  privateKey: { algorithm: ECDSA, size: 256, encoding: PKCS8, rotationPolicy: Always }
  issuerRef: {{- .Values.tls.certManager.issuerRef | default (dict "kind" "Issuer" "name" (printf "%s-ca" $name)) | toYaml | nindent 4 }}
{{- end }}
