{{- /*
The list of nodes. It is not in the pod template, so a change restarts no pod. A rolling restart while one node awaits
its replacement would stop a second node. Running members learn of new nodes from the cluster.
*/ -}}
{{- $ids := list -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "duolog.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "duolog.labels" . | nindent 4 }}
data:
  {{- range $ordinal := until (int .Values.replicas) }}
  {{- $id := dig (toString $ordinal) $ordinal $.Values.nodeIds | int }}
  {{- if has $id $ids }}{{ fail (printf "nodeIds: two pods have the id %d; choose an id that was never used" $id) }}{{ end }}
  {{- $ids = append $ids $id }}
  DUOLOG_NODES_{{ $ordinal }}_ID: {{ $id | quote }}
  DUOLOG_NODES_{{ $ordinal }}_HOST: {{ include "duolog.name" $ }}-{{ $ordinal }}.{{ include "duolog.domain" $ }}
  DUOLOG_NODES_{{ $ordinal }}_KAFKA_PORT: "9092"
  DUOLOG_NODES_{{ $ordinal }}_ROCKETMQ_PORT: "8081"
  DUOLOG_NODES_{{ $ordinal }}_REMOTING_PORT: "9876"
  DUOLOG_NODES_{{ $ordinal }}_HTTP_PORT: "8090"
  DUOLOG_NODES_{{ $ordinal }}_GRPC_PORT: "7070"
  {{- end }}
