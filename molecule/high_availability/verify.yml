---
- name: Verify the nodes
  hosts: node1,node2
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that web1 kept running, and that web2 stayed on node1
      ansible.builtin.assert:
        that:
          - guests.web1 == before.web1
          - guests.web2.host == 'node1'
        quiet: true
      run_once: true

    - name: Check that systemd runs the guard
      ansible.builtin.command:
        argv: [systemctl, is-active, blixard-guard.service]
      changed_when: false

- name: Verify the host that failed
  hosts: node2
  gather_facts: false
  tasks:
    - name: Check that the old disk of web2 is kept
      ansible.builtin.find:
        paths: /var/lib/blixard/vms
        patterns: old-*
        file_type: directory
      register: old
      failed_when: old.matched != 1

- name: Verify that no watchdog has reset a host
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Ask the lab
      ansible.builtin.command:
        argv: ["{{ lab }}", status]
      register: status
      changed_when: false
      failed_when: status.rc != 0 or 'watchdog resets' in status.stdout
