---
# Every host tries, because any of them may be down by now.
- name: Keep the maintenance lock, because a command may still be running
  blixard.core.blixard_maintenance_lock:
    state: renewed
    owner: "{{ blixard_lock_owner or omit }}"
    nodes: "{{ blixard_busy_hosts | map('extract', hostvars, ['blixard_work', 'node']) | list }}"
    reason: a command of the {{ blixard_mark }} may still be running
    ttl: 0
    quorum: ignore
  environment: "{{ blixard_host_environment }}"
  register: blixard_kept_lock
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  when: blixard_busy_hosts | length > 0

# A lock that remains expires. A lock that its owner held before this role stays, with its former nodes.
- name: Release the maintenance lock
  blixard.core.blixard_maintenance_lock:
    state: "{{ 'renewed' if blixard_borrows_lock else 'released' }}"
    owner: "{{ blixard_lock_owner or omit }}"
    nodes: "{{ blixard_run_lock.lock.nodes if blixard_borrows_lock else omit }}"
    quorum: ignore
  environment: "{{ blixard_host_environment }}"
  changed_when: false
  failed_when: false
  ignore_unreachable: true
  when:
    - not blixard_stays_down and blixard_busy_hosts | length == 0
    - blixard_holds_lock
