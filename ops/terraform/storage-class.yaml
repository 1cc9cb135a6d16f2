# prepare.sh applies this file.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: gp3
provisioner: ebs.csi.aws.com
parameters: {type: gp3, encrypted: "true"}
allowVolumeExpansion: true
# Provision each volume in the zone where its pod is scheduled.
volumeBindingMode: WaitForFirstConsumer
---
# Storage nodes get the throughput and IOPS that `platbook plan` assumes. Plain gp3 has a quarter of the throughput.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: gp3-nodes
provisioner: ebs.csi.aws.com
parameters: {type: gp3, encrypted: "true", iops: "12000", throughput: "500"}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
