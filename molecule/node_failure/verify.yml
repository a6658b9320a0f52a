---
- name: Verify the hosts
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Check that web1 has rebooted on its host and the other guests kept running
      ansible.builtin.assert:
        that:
          - guests | sort == ['web1', 'web2', 'web3']
          - guests.web1.host == 'node1'
          - guests.web1.boot != before.web1.boot
          - guests.web2 == before.web2
        quiet: true
      run_once: true

    - name: Check that systemd runs the daemon
      ansible.builtin.command:
        argv: [systemctl, is-active, blixardd.service]
      changed_when: false
