{{- /* Only the script `prepare` renders and creates these, so that no rollback or pruning can delete a node's data. */}}
{{- if .Capabilities.APIVersions.Has "accordd/prepare" }}
{{- range $id := include "accordd.ids" . | splitList " " }}
{{- with include "accordd.zone" (list $ $id) | fromJson }}
---
# A pod runs where its volume is, so the storage class keeps the node in the zone of its rack.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $.Release.Name }}-{{ $id }}
  labels: {{ include "accordd.labels" (list $ "node") }}
  annotations: { accordd/zone: {{ quote .name }} }
spec:
  accessModes: [ReadWriteOnce]
  storageClassName: {{ quote .className }}
  resources:
    requests: { storage: {{ $.Values.storage.size }} }
{{- end }}
{{- end }}
{{- end }}
