---
- name: Bring node2 back
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Power on node2
      ansible.builtin.command:
        argv: ["{{ lab }}", start, node2]
      changed_when: true

    - name: Wait until both guests have replicas there
      blixard.core.blixard_ha_info:
        wait: true
