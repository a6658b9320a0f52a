---
# Every host tries, because any of them may be down by now. A lock that remains expires. A lock
# that the playbook acquired before this role stays.
- name: Release the maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: released
  environment: "{{ blixard_host_environment }}"
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  when:
    - not blixard_stays_down
    - (blixard_run_lock.acquired if blixard_holds_lock else blixard_step_lock.lock | default(none) is truthy)
