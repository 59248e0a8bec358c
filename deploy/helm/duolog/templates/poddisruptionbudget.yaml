apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "duolog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "duolog.selector" . | nindent 6 }}
