{{/* The node ids, separated by spaces. */}}
{{- define "accordd.ids" -}}
{{ seq (int .Values.firstNode) (int (add .Values.firstNode .Values.nodes -1)) }}
{{- end }}

{{/* Takes a list of the context and a node id. Returns the node's entry of `zones` as JSON, which is empty without zones. */}}
{{- define "accordd.zone" -}}
{{- with (first .).Values.zones }}{{ index . (mod (sub (last $) 1) (len .)) | toJson }}{{ else }}{}{{ end }}
{{- end }}

{{- define "accordd.domain" -}}
{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{/* A pod's IP address changes, so clients verify this name. */}}
{{- define "accordd.contact" -}}
{{ .Release.Name }}-cql.{{ include "accordd.domain" . }}
{{- end }}

{{/* Takes a list of the context and a component. */}}
{{- define "accordd.labels" -}}
{ app.kubernetes.io/name: accordd, app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}, app.kubernetes.io/component: {{ last . }} }
{{- end }}

{{- define "accordd.defaults" -}}
{{- $host := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
node:
  data_dir: /var/lib/accordd/node-{id}
cluster:
  id: {{ required "clusterId is missing; run the chart's script `prepare`, and pass --values keys.yaml" .Values.clusterId | quote }}
  # Otherwise a new pod that cannot reach the others yet would found a cluster.
  seeds: ["{{ .Release.Name }}-{{ int .Values.firstNode }}.{{ .Release.Name }}-nodes.{{ include "accordd.domain" . }}:7000"]
client_port:
  listen: "{{ $host }}:9042"
peer_port:
  listen: "{{ $host }}:7000"
metrics:
  address: "{{ trimAll "[]" $host }}"
security:
  key_file: secrets/node-{id}.key
  ecdh_key_file: secrets/node-{id}.ecdh.key
auth:
  enabled: true
  superuser_password_file: secrets/admin.password
tls:
  clients: required
  peers: required
  key_file: secrets/node-{id}.tls.key
{{- end }}

{{- define "accordd.toml" -}}
{{- $config := mergeOverwrite (include "accordd.defaults" . | fromYaml) (deepCopy .Values.config) }}
{{- /* `kubectl port-forward` needs localhost. */}}
{{- $names := concat (list (include "accordd.contact" .) "localhost") ($config.tls.extra_names | default list) }}
{{- $_ := set $config.tls "extra_names" $names }}
{{- if .Values.reload }}
{{- /* The nodes read the file from /etc/accordd/live, where a relative path would not find the keys. */}}
{{- $_ := merge $config.security (dict "identity_file" "keys/node-{id}.identity" "admin_public_file" "keys/admin.public") }}
{{- $_ := merge $config.tls (dict "cert_file" "keys/node-{id}.tls.crt" "ca_file" "keys/ca.crt") }}
{{- range $keys := $config }}
{{- range $key, $value := $keys }}
{{- if and (hasSuffix "_file" $key) (not (isAbs $value)) }}
{{- $_ := set $keys $key (print "/etc/accordd/" $value) }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}
# The chart generates this file from its values.
{{- range $section, $keys := $config }}

[{{ $section }}]
{{- range $key, $value := $keys }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- if eq $section "cluster" }}
nodes = [
{{- range include "accordd.ids" $ | splitList " " }}
  { id = {{ . }}, peer_addr = "{{ $.Release.Name }}-{{ . }}.{{ $.Release.Name }}-nodes.{{ include "accordd.domain" $ }}:7000"
  {{- with get $.Values.external.addresses . }}, client_addr = {{ quote . }}{{ end }}
  {{- with include "accordd.zone" (list $ .) | fromJson }}, rack = {{ quote .name }}{{ end }} },
{{- end }}
]
{{- end }}
{{- end }}
{{- end }}

{{/* The name ends in a hash of the settings whose change must replace the pods. The others change in place. */}}
{{- define "accordd.configName" -}}
{{- $values := deepCopy .Values }}
{{- if .Values.reload }}
{{- range $section, $keys := .Files.Get "reloadable.yaml" | fromYaml }}
{{- $settings := get $values.config $section | default dict }}
{{- range $keys }}{{ $_ := unset $settings . }}{{ end }}
{{- if not $settings }}{{ $_ := unset $values.config $section }}{{ end }}
{{- end }}
{{- end -}}
{{ .Release.Name }}-config-{{ include "accordd.toml" (dict "Release" .Release "Values" $values) | sha256sum | trunc 10 }}
{{- end }}

{{/* The fields that all pods share. They end with the list of volumes, which the caller continues. */}}
{{- define "accordd.pod" -}}
enableServiceLinks: false
imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
securityContext:
  runAsNonRoot: true
  fsGroup: 9042
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: { type: RuntimeDefault }
volumes:
  - name: config
    configMap: { name: {{ include "accordd.configName" . }} }
  - name: keys
    secret:
      secretName: {{ required "keysSecret is missing; run the chart's script `prepare`, and pass --values keys.yaml" .Values.keysSecret }}
      items:
        - { key: admin.public, path: admin.public }
        - { key: ca.crt, path: ca.crt }
        {{- range include "accordd.ids" . | splitList " " }}
        - { key: node-{{ . }}.identity, path: node-{{ . }}.identity }
        - { key: node-{{ . }}.tls.crt, path: node-{{ . }}.tls.crt }
        {{- end }}
{{- end }}

{{/* The fields that all containers share. They end with the list of mounts, which the caller continues. */}}
{{- define "accordd.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL] }
volumeMounts:
  - { name: config, mountPath: /etc/accordd/accordd.toml, subPath: accordd.toml, readOnly: true }
  - { name: keys, mountPath: /etc/accordd/keys, readOnly: true }
{{- end }}

{{- define "accordd.passwordVolume" -}}
- name: password
  secret:
    secretName: {{ .Values.keysSecret }}
    defaultMode: 288 # 0440
    items:
      - { key: admin.password, path: admin.password }
{{- end }}

{{- define "accordd.login" -}}
- --user=admin
- --password-file=/etc/accordd/secrets/admin.password
- --tls-server-name={{ include "accordd.contact" . }}
{{- end }}
