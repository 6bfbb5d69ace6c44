# Adds new nodes to the cluster, and replaces outdated pods one at a time.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: accordd-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: accordd-controller
rules:
  - { apiGroups: [apps], resources: [statefulsets], resourceNames: [accordd], verbs: [get] }
  - { apiGroups: [""], resources: [pods], verbs: [list] }
  - { apiGroups: [""], resources: [pods/eviction], verbs: [create] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: accordd-controller
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: accordd-controller }
subjects:
  - { kind: ServiceAccount, name: accordd-controller }
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: accordd-controller
spec:
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: accordd-controller }
  template:
    metadata:
      labels: { app.kubernetes.io/name: accordd-controller }
    spec:
      serviceAccountName: accordd-controller
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 9042
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: controller
          image: accordd
          args:
            - kubernetes
            - --stateful-set=accordd
            - --config=/etc/accordd/accordd.toml
            - --
            - --user=admin
            - --password-file=/etc/accordd/secrets/admin.password
            - --tls-server-name=cql.accordd.svc.cluster.local
          resources:
            requests: { cpu: 10m, memory: 64Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/accordd/accordd.toml, subPath: accordd.toml, readOnly: true }
            - { name: keys, mountPath: /etc/accordd/keys, readOnly: true }
            - { name: password, mountPath: /etc/accordd/secrets, readOnly: true }
      volumes:
        - name: config
          configMap: { name: accordd-config }
        - name: keys
          configMap: { name: accordd-keys }
        - name: password
          secret:
            secretName: accordd-secrets
            defaultMode: 288 # 0440
            items:
              - { key: admin.password, path: admin.password }
