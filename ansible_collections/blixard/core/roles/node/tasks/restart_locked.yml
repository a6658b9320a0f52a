---
- name: Restart the daemon under the maintenance lock
  block:
    - name: Acquire the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
      vars:
        blixard_lock_reason: restart of blixardd
        blixard_lock_quorum: "{{ 'ignore' if blixard_without_majority | bool else 'keep_if_possible' }}"

    - name: Restart the daemon
      ansible.builtin.import_tasks: restart.yml
  always:
    - name: Release the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
        tasks_from: release
