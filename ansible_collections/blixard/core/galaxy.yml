---
namespace: blixard
name: core
version: 0.10.0
readme: README.md
authors:
  - Blixard contributors
description: Manages the virtual machines and images of a Blixard cluster
license:
  - GPL-3.0-or-later
  - BSD-2-Clause
tags:
  - infrastructure
  - cloud
  - virtualization
  - libvirt
  - kvm
dependencies: {}
repository: https://github.com/blixard/blixard
documentation: https://github.com/blixard/blixard/tree/main/docs
homepage: https://github.com/blixard/blixard
issues: https://github.com/blixard/blixard/issues
build_ignore:
  - .gitignore
  - changelogs/.plugin-cache.yaml
  - tests/output
  - "*.tar.gz"
