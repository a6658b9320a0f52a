---
# For the services on which the quorum does not depend. Their files are written under the lock too:
# after a refusal, the next run would otherwise see no change, and skip the restart.
- name: Change a service under the maintenance lock
  block:
    - name: Acquire the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
      vars:
        blixard_lock_reason: "{{ blixard_service_change.reason }}"
        blixard_lock_node_goes_down: false

    - name: Change the service
      ansible.builtin.include_tasks: "{{ blixard_service_change.tasks }}"
  always:
    - name: Release the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
        tasks_from: release
