apiVersion: v2
name: gaia-fleet
description: A worker fleet on your RabbitMQ and PostgreSQL. See docs/how-to/kubernetes.md.
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"
