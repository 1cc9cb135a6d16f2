"""`make cluster`: tests the Helm chart on a local Kubernetes cluster."""
