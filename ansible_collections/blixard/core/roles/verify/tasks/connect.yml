---
- name: Connect the guest to the network
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    nics:
      - network: "{{ blixard_verify_run if blixard_verify_network.temporary else blixard_verify_network.subject }}"
    # A tenant's address filter would drop the test's addresses, and does not allow a trunk. Until an upgrade is
    # finished, a guest has no isolation, and the cluster refuses this option.
    allow_duplicate_addresses: >-
      {{ true if blixard_verify_step.tenant | length > 0
         and blixard_verify_started.vm.spec.isolation | default('none') == 'standard' else omit }}
    wait_timeout: "{{ blixard_verify_timeout }}"
  register: blixard_verify_connected
