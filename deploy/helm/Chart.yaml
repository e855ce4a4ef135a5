apiVersion: v2
name: horolog
description: A self-contained scheduler for delayed webhooks, cron and job queues
type: application
version: 0.3.0
appVersion: "0.3.0"
# Needed to number the StatefulSet's pods from 1.
kubeVersion: ">=1.28.0-0"
