---
namespace: blixard
name: core
version: 0.20.0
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
# Galaxy's format requires these URLs. Blixard has no public address, so they use a reserved domain.
repository: https://blixard.example/blixard.git
documentation: https://blixard.example/docs
homepage: https://blixard.example
issues: https://blixard.example/issues
build_ignore:
  - .gitignore
  - changelogs/.plugin-cache.yaml
  - tests/output
  - "*.tar.gz"
