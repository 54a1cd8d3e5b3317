apiVersion: v2
name: varve-recorder
description: The history of a Kubernetes cluster's network, with any CNI
type: application
version: 0.1.0
appVersion: dev
kubeVersion: ">= 1.30.0-0"
