---
# The tool checks the quorum of etcd just before each restart.
- name: Restart the members under the maintenance lock
  block:
    - name: Acquire the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
      vars:
        blixard_lock_reason: restart of etcd
        blixard_lock_node_goes_down: false

    - name: Restart members whose settings have changed, one at a time
      ansible.builtin.command:
        argv: ["{{ blixard_etcd_tool }}", refresh]
      environment:
        ETCDCTL_ENDPOINTS: "{{ blixard_etcd_client_url }}"
      register: blixard_etcd_refreshed
      changed_when: blixard_etcd_refreshed.stdout | length > 0
      throttle: 1
  always:
    - name: Release the maintenance lock
      ansible.builtin.include_role:
        name: blixard.core.maintenance_lock
        tasks_from: release
