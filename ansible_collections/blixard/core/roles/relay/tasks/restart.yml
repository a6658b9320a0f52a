---
- name: Restart the relay under the maintenance lock
  block:
    - name: Acquire the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
      vars:
        blixard_lock_reason: restart of a relay
        blixard_lock_node_goes_down: false

    - name: Restart the relay
      ansible.builtin.systemd_service:
        name: blixard-relay.service
        state: restarted
  always:
    - name: Release the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
        tasks_from: release
