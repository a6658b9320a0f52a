---
- name: Delete the guest of this check
  blixard.core.blixard_vm:
    name: "{{ blixard_verify_guest }}"
    state: absent
    force: true
    wait_timeout: "{{ blixard_verify_timeout }}"
  failed_when: false # the final cleanup tries again, and reports a failure
