---
# A named owner's lock keeps its reason and its time to live.
- name: Acquire the maintenance lock
  blixard.core.blixard_maintenance_lock:
    owner: "{{ blixard_lock_owner or omit }}"
    reason: "{{ omit if blixard_lock_owner else blixard_mark }}"
    ttl: "{{ omit if blixard_lock_owner else blixard_lock_ttl }}"
    lock_timeout: "{{ blixard_lock_timeout }}"
    wait_timeout: "{{ blixard_health_timeout }}"
  environment: "{{ blixard_host_environment }}"
  delegate_to: "{{ blixard_answering | first }}"
  run_once: true
  register: blixard_run_lock
  changed_when: false

- name: Query the hosts again after waiting for another run
  ansible.builtin.include_tasks: ask.yml
  when: blixard_run_lock.waited
