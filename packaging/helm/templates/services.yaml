# Gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
spec:
  clusterIP: None
  # A node becomes ready only after its peers have found it.
  publishNotReadyAddresses: true
  selector: {{ include "accordd.labels" (list . "node") }}
  ports:
    - { name: peers, port: 7000 }
    - { name: metrics, port: 10042 }
---
# The contact point of drivers: the addresses of the ready pods. A driver would count a virtual address as a further node.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-cql
spec:
  clusterIP: None
  selector: {{ include "accordd.labels" (list . "node") }}
  ports:
    - { name: cql, port: 9042 }
{{- if .Values.external.enabled }}
{{- range include "accordd.ids" . | splitList " " }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-external-{{ . }}
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: {{ toJson $.Values.external.sourceRanges }}
  externalTrafficPolicy: Local
  selector: { statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ . }} }
  ports:
    - { name: cql, port: 9042 }
{{- end }}
{{- end }}
