apiVersion: v2
name: process-hub
description: A ProcessHub cluster, with TLS, a majority quorum and data directories
type: application
version: 0.1.0
appVersion: 0.1.0
kubeVersion: ">=1.27.0-0"
