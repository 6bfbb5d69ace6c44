apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "accordd.configName" . }}
  labels: {{ include "accordd.labels" (list . "config") }}
  annotations:
    # The pods that have not been replaced yet still mount the previous one.
    helm.sh/resource-policy: keep
data:
  accordd.toml: |
    {{- include "accordd.toml" . | nindent 4 }}
