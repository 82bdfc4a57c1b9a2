apiVersion: v2
name: coracle
description: A sharded, linearizable, durable key-value store that speaks the Redis protocol
type: application
version: 0.6.0
appVersion: "0.6.0"
# For the first ordinal of a StatefulSet, and the label with a pod's ordinal.
kubeVersion: ">=1.28.0-0"
