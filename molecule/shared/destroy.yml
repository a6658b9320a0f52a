---
- name: Remove the hosts
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Remove the lab
      ansible.builtin.command:
        argv: ["{{ lab }}", down]
      changed_when: true
