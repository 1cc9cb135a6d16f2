apiVersion: v2
name: platbook
description: A distributed store for real-estate listings, with search, email alerts and a web application
type: application
version: 0.6.0
appVersion: 0.6.0
# The chart needs the pod-index label and the preStop sleep action.
kubeVersion: ">=1.32.0-0"
