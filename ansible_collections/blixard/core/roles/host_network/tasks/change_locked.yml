---
- name: Refuse to change several hosts at once
  ansible.builtin.fail:
    msg: "Set serial: 1 on this play, or use the playbook blixard.core.host_network."
  when: ansible_play_batch | length > 1

- name: Change the network under the maintenance lock
  block:
    - name: Acquire the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
      vars:
        blixard_lock_reason: change of the host's network
        blixard_lock_quorum: >-
          {{ 'ignore' if blixard_without_majority | default(false) | bool else 'keep_if_possible' }}

    - name: Change the network
      ansible.builtin.import_tasks: change.yml
  always:
    - name: Release the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
        tasks_from: release
