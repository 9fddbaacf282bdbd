apiVersion: v2
name: ringraft
description: A replicated storage server for Redis clients that loses no acknowledged write
type: application
version: 0.5.0
appVersion: 0.5.0
