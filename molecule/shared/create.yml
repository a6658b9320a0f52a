---
- name: Bring up the hosts
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Bring up the lab
      ansible.builtin.command:
        argv: "{{ [lab, 'up'] + lookup('env', 'LAB_OPTIONS').split() }}"
      changed_when: true

    - name: Build a guest image
      ansible.builtin.command:
        argv: ["{{ checkout }}/scripts/guest-image", "{{ guest_image }}"]
      changed_when: false
