apiVersion: v2
name: ollamamax
description: Several Ollamas as one fault-tolerant cluster
type: application
version: 0.12.0-dev
appVersion: 0.12.0-dev
kubeVersion: ">=1.29.0-0" # for sidecar containers
