# Three nodes with logins and TLS. Create the keys first, as docs/operate/containers.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: accordd

resources:
  - cluster.yaml
  # - external.yaml

images:
  - { name: accordd, newName: localhost/accordd, newTag: "0.5.0" }

# The generated names end in a hash of the files, so a change restarts the pods one at a time.
# keys/admin.secret and keys/ca.key stay on the administrator's machine.
configMapGenerator:
  - name: accordd-config
    files: [accordd.toml]
  - name: accordd-keys
    files:
      - keys/admin.public
      - keys/ca.crt
      - keys/node-1.identity
      - keys/node-1.tls.crt
      - keys/node-2.identity
      - keys/node-2.tls.crt
      - keys/node-3.identity
      - keys/node-3.tls.crt

secretGenerator:
  - name: accordd-secrets
    files:
      - secrets/admin.password
      - secrets/node-1.key
      - secrets/node-1.ecdh.key
      - secrets/node-1.tls.key
      - secrets/node-2.key
      - secrets/node-2.ecdh.key
      - secrets/node-2.tls.key
      - secrets/node-3.key
      - secrets/node-3.ecdh.key
      - secrets/node-3.tls.key
