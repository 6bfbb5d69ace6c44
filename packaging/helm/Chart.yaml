apiVersion: v2
name: accordd
description: A leaderless, strictly serializable transactional store that speaks CQL
type: application
version: 0.7.0
appVersion: "0.7.0"
# A pod takes its node id from the label with its index.
kubeVersion: ">=1.32.0-0"
