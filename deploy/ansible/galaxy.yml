---
namespace: tepui
name: cluster
version: 0.3.0
readme: README.md
authors: [The Tepui authors]
description: Installs and operates a highly available Tepui cluster
license: [Apache-2.0]
tags: [infrastructure, linux, mesos]
build_ignore: [.ansible-lint, "*/.tepui-secrets"]
