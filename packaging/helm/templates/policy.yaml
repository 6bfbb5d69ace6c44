{{- /* The value is missing after `helm upgrade --reuse-values` from a chart that did not have it. */}}
{{- if ne (toString .Values.admissionPolicies) "false" }}
{{- /* A policy belongs to no namespace, so its name has that of the release. */}}
{{- $prefix := printf "%s.%s" .Release.Namespace .Release.Name }}
# Refuses a StatefulSet that leaves out the pod of a member, because Kubernetes would delete all such pods at once.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $prefix }}-members
spec:
  # The API server evaluates the policy once for each node's pod.
  paramKind: { apiVersion: v1, kind: Pod }
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} }
    resourceRules:
      - apiGroups: [apps]
        apiVersions: [v1]
        operations: [CREATE, UPDATE]
        resources: [statefulsets, statefulsets/scale]
        resourceNames: [{{ quote .Release.Name }}]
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
      message: scaling neither adds nor removes a member; change the chart's value `nodes` instead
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
  name: {{ $prefix }}-members
spec:
  policyName: {{ $prefix }}-members
  validationActions: [Deny]
  paramRef:
    selector:
      matchLabels: {{ include "accordd.labels" (list . "node") }}
    parameterNotFoundAction: Allow
{{- if .Values.zones }}
---
# Keeps the StatefulSet from creating a missing claim, whose volume could be in any zone.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $prefix }}-zones
spec:
  matchConstraints:
    namespaceSelector:
      matchLabels: { kubernetes.io/metadata.name: {{ quote .Release.Namespace }} }
    objectSelector:
      matchLabels: {{ include "accordd.labels" (list . "node") }}
    resourceRules:
      - { apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [persistentvolumeclaims] }
  validations:
    - expression: object.metadata.?annotations[?'accordd/zone'].hasValue()
      message: a node's volume must be in its zone; run the chart's script `prepare`, which creates the claim
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $prefix }}-zones
spec:
  policyName: {{ $prefix }}-zones
  validationActions: [Deny]
{{- end }}
{{- else if .Values.zones }}
{{- fail "zones need admissionPolicies, because a lost volume could otherwise return in another zone" }}
{{- end }}
