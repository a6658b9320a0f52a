---
- name: Restart the daemon under the maintenance lock
  block:
    - name: Acquire the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
      vars:
        blixard_lock_reason: restart of blixardd
        blixard_lock_quorum: ignore # restart.yml waits for the quorum, and explains why it goes ahead without one

    - name: Restart the daemon
      ansible.builtin.import_tasks: restart.yml
  always:
    - name: Release the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
        tasks_from: release
