---
- name: Add a host
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Bring up a fourth host
      ansible.builtin.command:
        argv: ["{{ lab }}", up, --hosts, "4"]
      changed_when: true

    - name: Read the inventory again
      ansible.builtin.meta: refresh_inventory

- name: Join the new host with the same playbook
  ansible.builtin.import_playbook: ../../playbooks/bootstrap.yml
