apiVersion: v2
name: weir
description: An object store for AI datasets, with the S3 and AIStore APIs
type: application
version: 0.7.0
appVersion: "0.7.0"
kubeVersion: ">=1.25.0-0"
