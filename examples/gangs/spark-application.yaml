apiVersion: sparkoperator.k8s.io/v1beta2
kind: SparkApplication
metadata: {name: pi}
spec:
  type: Python
  mode: cluster
  sparkVersion: 4.0.0
  image: spark:4.0.0
  mainApplicationFile: local:///opt/spark/examples/src/main/python/pi.py
  driver: {cores: 1, serviceAccount: spark-operator-spark}
  executor:
    instances: 4
    cores: 1
    schedulerName: berth
    labels: {berth.dev/pod-group-name: pi}
    annotations: {berth.dev/min-count: "4"}
