---
- name: Restart the guard
  ansible.builtin.systemd_service:
    name: blixard-guard.service
    state: restarted
  when: blixard_runs_guard | bool and not ansible_check_mode

- name: Restart the daemon
  ansible.builtin.systemd_service:
    name: blixardd.service
    state: restarted

# Without this wait, the next restart could cost the cluster its quorum.
- name: Wait until the node has rejoined the cluster
  ansible.builtin.command:
    argv: [blixard, cluster, status, --output, json]
  register: blixard_back
  changed_when: false
  until: blixard_back.rc == 0 and blixard_own_record.state | default('') in ['ready', 'unknown']
  retries: 120
  delay: 1
  vars:
    blixard_own_record: >-
      {{ (blixard_back.stdout | from_json).members | selectattr('name', 'eq', blixard_member) | first | default({}) }}
  when: not ansible_check_mode
