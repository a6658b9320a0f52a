---
# ansible-builder build --file awx/execution-environment.yml --context build/ee --tag IMAGE
version: 3
images:
  base_image:
    name: quay.io/centos/centos:stream9
dependencies:
  python_interpreter:
    package_system: python3.12
    python_path: /usr/bin/python3.12
  ansible_core:
    package_pip: ansible-core~=2.19.0
  ansible_runner:
    package_pip: ansible-runner~=2.4
  galaxy:
    collections:
      - name: ./blixard-core
        type: dir
additional_build_files:
  - src: ../ansible_collections/blixard/core
    dest: blixard-core
