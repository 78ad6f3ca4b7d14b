apiVersion: v2
name: gamay
description: Real-time analytics store that speaks Apache Pinot's API
type: application
version: 0.1.0
appVersion: 0.1.0
# Webhook match conditions and the sleep hook.
kubeVersion: ">=1.30.0-0"
