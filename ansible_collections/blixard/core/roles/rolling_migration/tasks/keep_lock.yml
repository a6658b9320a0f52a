---
# Every host tries, because any of them may be down by now.
- name: Keep the maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: renewed
    owner: "{{ blixard_lock_owner or omit }}"
    nodes: "{{ blixard_run_report.busy_nodes }}"
    reason: a command of the rolling migration may still be running
    ttl: 0
    quorum: ignore
  environment: "{{ blixard_host_environment }}"
  register: blixard_kept_lock
  changed_when: false
  failed_when: false
  ignore_unreachable: true

- name: Warn of commands that may still be running
  ansible.builtin.debug:
    msg: "{{ blixard_run_report.busy_warnings + ([blixard_lock_advice] if blixard_is_lock_kept | bool else []) }}"
  vars:
    blixard_is_lock_kept: >-
      {{ ansible_play_hosts | map('extract', hostvars, 'blixard_kept_lock') | selectattr('lock', 'defined')
         | list | length > 0 }}
    blixard_lock_advice: >-
      The maintenance lock stays held. Afterwards, run 'blixard node lock release {{ blixard_run_lock.lock.owner }}',
      and then the playbook.
  run_once: true
