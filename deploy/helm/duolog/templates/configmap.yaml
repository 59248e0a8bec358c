{{- /*
The list of nodes, the number of broker groups and the restore. They are not in the pod template, so a change restarts no pod.
Running members learn of new nodes and groups from the cluster.
*/ -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "duolog.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
data:
  DUOLOG_BROKER_GROUPS: {{ dig "broker_groups" 4 .Values.config | int | quote }}
  DUOLOG_BUCKET_RESTORE: {{ .Values.bucket.restore | quote }}
  {{- range $ordinal := until (int .Values.replicas) }}
  DUOLOG_NODES_{{ $ordinal }}_ID: {{ $ordinal | quote }}
  DUOLOG_NODES_{{ $ordinal }}_HOST: {{ include "duolog.name" $ }}-{{ $ordinal }}.{{ include "duolog.domain" $ }}
  DUOLOG_NODES_{{ $ordinal }}_KAFKA_PORT: "9092"
  DUOLOG_NODES_{{ $ordinal }}_ROCKETMQ_PORT: "8081"
  DUOLOG_NODES_{{ $ordinal }}_REMOTING_PORT: "9876"
  DUOLOG_NODES_{{ $ordinal }}_HTTP_PORT: "8090"
  DUOLOG_NODES_{{ $ordinal }}_GRPC_PORT: "7070"
  {{- end }}
