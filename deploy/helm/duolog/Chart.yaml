apiVersion: v2
name: duolog
description: A message broker for Kafka and RocketMQ clients, with per-topic durability
type: application
version: 0.1.0
appVersion: 0.1.0
# For the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
