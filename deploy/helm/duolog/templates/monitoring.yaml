{{- if .Values.prometheusRule.enabled }}
{{- $runbook := "docs/operations/runbook.md" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "duolog.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labelsWith" (list . .Values.prometheusRule.labels) | nindent 4 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | replace $runbook (.Values.prometheusRule.runbookUrl | default $runbook) | fromYaml | toYaml | nindent 2 }}
{{- end }}
{{- if .Values.grafanaDashboard.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "duolog.name" . }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labelsWith" (list . .Values.grafanaDashboard.labels) | nindent 4 }}
data:
  duolog.json: {{ .Files.Get "files/dashboard.json" | quote }}
{{- end }}
