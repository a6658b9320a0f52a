---
- name: Bring node1 back
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Power on node1
      ansible.builtin.command:
        argv: ["{{ lab }}", start, node1]
      changed_when: true

- name: Verify that node1 recovers without intervention
  hosts: node1
  gather_facts: false
  tasks:
    - name: Wait until libvirt runs its guest again
      ansible.builtin.command:
        argv: [virsh, --connect, qemu:///system, list, --name, --state-running]
      register: running
      changed_when: false
      until: running.stdout.split() == ['web1']
      retries: 120
      delay: 2
