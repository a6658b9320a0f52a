---
# A lock that its owner held before, as in the custom tasks of a rolling reboot, stays.
- name: Release the maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: released
    owner: "{{ blixard_lock_owner or omit }}"
    skip_if: [no_daemon, no_quorum]
  environment: "{{ blixard_settings | default({}) | blixard.core.host_environment }}"
  changed_when: false
  failed_when: false # a lock that remains expires
  ignore_unreachable: true
  when: blixard_host_lock.acquired | default(false)
