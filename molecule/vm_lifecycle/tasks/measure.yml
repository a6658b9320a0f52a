---
- name: Ask libvirt about web1
  ansible.builtin.command:
    argv: [virsh, --connect, qemu:///system, domstats, web1, --vcpu, --balloon, --block]
  register: statistics
  changed_when: false

- name: Check that web1 has the requested resources
  ansible.builtin.assert:
    that: >-
      expected | difference(statistics.stdout.split() | map('regex_replace', '^block.[0-9]+.', '')) | length == 0
    fail_msg: "{{ expected }} is not in {{ statistics.stdout }}"
    quiet: true
