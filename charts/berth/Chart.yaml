apiVersion: v2
name: berth
description: Places Runs on warm Runtime Pods and Pods on Nodes, and answers over gRPC where something would go and why not.
type: application
version: 0.13.0
appVersion: 0.13.0
# Berth is tested from 1.34 on. On an older cluster, the notes print a warning.
kubeVersion: ">=1.27.0-0"
keywords: [scheduler, grpc, kruntimes, gang]
