# For clients outside Kubernetes. Drivers connect to every node, so each needs an address of its own.
# Set loadBalancerSourceRanges to the networks of the clients and the pods: many providers give a load balancer a public address.
---
apiVersion: v1
kind: Service
metadata:
  name: external-1
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  externalTrafficPolicy: Local
  selector: { statefulset.kubernetes.io/pod-name: accordd-1 }
  ports:
    - { name: cql, port: 9042 }
---
apiVersion: v1
kind: Service
metadata:
  name: external-2
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  externalTrafficPolicy: Local
  selector: { statefulset.kubernetes.io/pod-name: accordd-2 }
  ports:
    - { name: cql, port: 9042 }
---
apiVersion: v1
kind: Service
metadata:
  name: external-3
spec:
  type: LoadBalancer
  loadBalancerSourceRanges: [10.0.0.0/8]
  externalTrafficPolicy: Local
  selector: { statefulset.kubernetes.io/pod-name: accordd-3 }
  ports:
    - { name: cql, port: 9042 }
