# Refuses a StatefulSet that leaves out the pod of a member, because Kubernetes would delete all such pods at once.
# kustomization.yaml replaces NAMESPACE.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: NAMESPACE.accordd-members
spec:
  # The API server evaluates the policy once for each node's pod.
  paramKind: { apiVersion: v1, kind: Pod }
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: NAMESPACE }
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [accordd]
  variables:
    - name: isScale
      expression: request.kind.kind == 'Scale'
    - name: id
      expression: params.metadata.?labels[?'apps.kubernetes.io/pod-index'].orValue('-1')
    # Whether the StatefulSet has the pod before and after the request. A new StatefulSet adopts the pods that it finds.
    - name: hasPod
      expression: >-
        [oldObject, object].map(set, set == null || (
          int(variables.id) >= set.spec.?ordinals.?start.orValue(0) &&
          int(variables.id) < set.spec.?ordinals.?start.orValue(0) + set.spec.replicas))
    # A removed node refuses to start, and the kubelet copies the end of its log into the pod's status.
    - name: hasLeft
      expression: >-
        params.metadata.?annotations[?'accordd/removed'].orValue('') == 'true' ||
        params.status.?containerStatuses.orValue([]).exists(container,
          (container.?state.?terminated.?message.orValue('') + container.?lastState.?terminated.?message.orValue(''))
            .contains('node ' + variables.id + ' was removed from the cluster'))
  validations:
    - expression: "!variables.isScale || object.spec.?replicas.orValue(0) == oldObject.spec.?replicas.orValue(0)"
      message: scaling neither adds nor removes a member; change the list of nodes in accordd.toml instead
    - expression: >-
        variables.isScale || params.metadata.name != object.metadata.name + '-' + variables.id ||
        !variables.hasPod[0] || variables.hasPod[1] || variables.hasLeft
      messageExpression: >-
        'this would delete the pod of node ' + variables.id + '; run `accordd node remove ' + variables.id + '` first, ' +
        'and wait until the node refuses to start. If a removed node cannot run, annotate its pod with accordd/removed=true'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: NAMESPACE.accordd-members
spec:
  policyName: NAMESPACE.accordd-members
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: { app.kubernetes.io/name: accordd }
    parameterNotFoundAction: Allow
