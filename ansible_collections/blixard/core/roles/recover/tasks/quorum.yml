---
# A running daemon locks its log, so the logs can be compared only now.
- name: Read where each surviving Raft log ends
  ansible.builtin.command:
    argv: [blixardd, --examine]
  register: blixard_recovery_stopped
  changed_when: false
  when: inventory_hostname in blixard_recovery.survivors

- name: Choose the host with the newest Raft log
  ansible.builtin.set_fact:
    blixard_recovery: >-
      {{ blixard_recovery | combine({'seed': blixard_recovery_logs | blixard.core.recovery_newest_log}) }}
  vars:
    blixard_recovery_logs: >-
      {{ dict(blixard_recovery.survivors | zip(
           blixard_recovery.survivors | map('extract', hostvars, ['blixard_recovery_stopped', 'stdout'])
           | map('from_json') | map(attribute='log'))) }}
  when: blixard_recovery.method == 'recover'

- name: Create the cluster on one host
  when: blixard_recovery_is_seed | bool
  block:
    - name: Fetch the state backup
      ansible.builtin.include_role:
        name: blixard.core.recover_site
        tasks_from: plan
      vars:
        blixard_recover_first: "{{ inventory_hostname }}"
      when: blixard_recovery.method == 'restore'

    - name: Make the host the only voter
      ansible.builtin.command:
        argv: >-
          {{ ['blixardd', '--yes', '--' ~ blixard_recovery.method]
             + (['/run/blixard-recovery/state'] if blixard_recovery.method == 'restore' else []) }}
      changed_when: true
  always:
    - name: Remove the copy of the state backup
      ansible.builtin.file:
        path: /run/blixard-recovery
        state: absent
      changed_when: false
