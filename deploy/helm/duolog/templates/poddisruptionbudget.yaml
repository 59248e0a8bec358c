{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "duolog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
spec:
  {{- omit .Values.podDisruptionBudget "enabled" | toYaml | nindent 2 }}
  selector:
    matchLabels: {{- include "duolog.selector" . | nindent 6 }}
{{- end }}
