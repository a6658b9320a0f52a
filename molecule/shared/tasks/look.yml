---
- name: Ask libvirt and the consoles which guests are alive
  ansible.builtin.script:
    cmd: "{{ checkout }}/molecule/shared/guests.sh"
  register: seen
  changed_when: false

- name: See that none runs twice
  ansible.builtin.assert:
    that: >-
      ansible_play_hosts | map('extract', hostvars, ['seen', 'stdout_lines']) | flatten | select | length
      == guests | length
    quiet: true
  run_once: true
