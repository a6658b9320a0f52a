---
- name: Lose a host
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Power off node2
      ansible.builtin.command:
        argv: ["{{ lab }}", kill, node2]
      changed_when: true

- name: Wait for the failover
  hosts: node1
  gather_facts: false
  tasks:
    - name: Wait until libvirt runs the guest of node2
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, list, --name, --state-running]
      register: running
      changed_when: false
      until: "'web2' in running.stdout_lines"
      retries: 60
      delay: 5
