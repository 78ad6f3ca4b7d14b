---
namespace: gamay
name: cluster
version: 0.2.0
description: Deploys and operates Gamay clusters on Linux hosts
readme: README.md
authors: [The Gamay authors]
license: [Apache-2.0]
tags: [database, linux]
build_ignore: [tests, requirements.txt, .ansible, .ansible-lint]
