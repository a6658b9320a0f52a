---
- name: Connect the guest to the network
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    nics:
      - network: "{{ blixard_verify_run if blixard_verify_network.temporary else blixard_verify_network.subject }}"
    wait_timeout: "{{ blixard_verify_timeout }}"
  register: blixard_verify_connected
