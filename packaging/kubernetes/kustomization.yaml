# A cluster with logins and TLS. Run ./prepare first, as docs/operate/kubernetes.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: accordd

resources:
  - cluster.yaml
  - controller.yaml
  # - external.yaml

# ./prepare writes these for the nodes of accordd.toml.
components: [keys, secrets]

images:
  - { name: accordd, newName: localhost/accordd, newTag: "0.6.0" }

# The generated names end in a hash of the files, so a change replaces the pods.
configMapGenerator:
  - name: accordd-config
    files: [accordd.toml]
