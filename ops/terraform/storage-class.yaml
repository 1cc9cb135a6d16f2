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
# The throughput and IOPS that `platbook plan` assumes by default. Plain gp3 has a quarter of the throughput.
# The machine has its own limit: r7g.2xlarge sustains 312.5 MB/s, so plan it with --disk-writes 312M.
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: gp3-nodes
provisioner: ebs.csi.aws.com
parameters: {type: gp3, encrypted: "true", iops: "12000", throughput: "500"}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
