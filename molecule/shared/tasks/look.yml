---
- name: Ask libvirt and the consoles which guests are alive
  ansible.builtin.script:
    cmd: "{{ checkout }}/molecule/shared/guests.sh"
  register: seen
  changed_when: false

- name: Check that no guest runs on two hosts
  ansible.builtin.assert:
    that: >-
      ansible_play_hosts | map('extract', hostvars, ['seen', 'stdout_lines']) | flatten | select | length
      == guests | length
    quiet: true
  run_once: true
