---
# A lock that remains expires. A lock that its owner held before this role stays, with its former nodes.
- name: Release the maintenance lock
  blixard.core.blixard_maintenance_lock: &release
    state: "{{ 'released' if blixard_run_lock.acquired else 'renewed' }}"
    owner: "{{ blixard_lock_owner or omit }}"
    nodes: "{{ omit if blixard_run_lock.acquired else blixard_run_lock.lock.nodes }}"
    quorum: ignore
  environment: "{{ blixard_host_environment }}"
  delegate_to: "{{ blixard_releasing_host }}"
  run_once: true
  register: blixard_released
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  ignore_errors: true # With run_once, an unreachable host would otherwise still end the play.

- name: Release the maintenance lock through any other host
  blixard.core.blixard_maintenance_lock: *release
  environment: "{{ blixard_host_environment }}"
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  when: "'lock' not in blixard_released"
