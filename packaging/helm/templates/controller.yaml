# Adds new nodes to the cluster, and replaces outdated pods one at a time.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name }}-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name }}-controller
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ .Release.Name }}], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
    resourceNames:
      {{- range include "accordd.ids" . | splitList " " }}
      - {{ $.Release.Name }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name }}-controller
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ .Release.Name }}-controller }
subjects:
  - { kind: ServiceAccount, name: {{ .Release.Name }}-controller, namespace: {{ .Release.Namespace }} }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}-controller
spec:
  strategy: { type: Recreate }
  selector:
    matchLabels: {{ include "accordd.labels" (list . "controller") }}
  template:
    metadata:
      labels: {{ include "accordd.labels" (list . "controller") }}
    spec:
      serviceAccountName: {{ .Release.Name }}-controller
      containers:
        - name: controller
          args:
            - kubernetes
            - --stateful-set={{ .Release.Name }}
            - --config=/etc/accordd/accordd.toml
            - --
            {{- include "accordd.login" . | nindent 12 }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
          {{- include "accordd.container" . | nindent 10 }}
            - { name: password, mountPath: /etc/accordd/secrets, readOnly: true }
      {{- include "accordd.pod" . | nindent 6 }}
        {{- include "accordd.passwordVolume" . | nindent 8 }}
