apiVersion: v2
name: quorate
description: A replicated store for keys, locks, queues and event streams
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.27.0-0"
