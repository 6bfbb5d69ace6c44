# A cluster with logins and TLS. Run ./prepare first, as docs/operate/kubernetes.md describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: accordd

resources:
  - cluster.yaml
  - controller.yaml
  # It needs permission to create a ValidatingAdmissionPolicy. Without it, `kubectl scale` deletes members.
  - policy.yaml
  # - external.yaml

# ./prepare writes these for the nodes of accordd.toml.
components: [keys, secrets]

images:
  - { name: accordd, newName: localhost/accordd, newTag: "0.7.0" }

# The generated names end in a hash of the files, so a change replaces the pods.
configMapGenerator:
  - name: accordd-config
    files: [accordd.toml]

# A policy belongs to no namespace, so it names the one that it applies to.
replacements:
  - source: { kind: StatefulSet, fieldPath: metadata.namespace }
    targets:
      - select: { kind: ValidatingAdmissionPolicy }
        fieldPaths: ["spec.matchConstraints.namespaceSelector.matchLabels.[kubernetes.io/metadata.name]"]
      - select: { kind: ValidatingAdmissionPolicyBinding }
        fieldPaths: [spec.policyName]
        options: { delimiter: ., index: 0 }
      - select: { group: admissionregistration.k8s.io }
        fieldPaths: [metadata.name]
        options: { delimiter: ., index: 0 }
