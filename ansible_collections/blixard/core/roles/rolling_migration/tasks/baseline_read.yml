---
- name: Read the health baseline of an unfinished run
  ansible.builtin.command:
    argv: [sh, -c, '[ ! -e "$0" ] || cat "$0"', "{{ blixard_baseline_file }}"]
  register: blixard_stored_baseline
  changed_when: false
  check_mode: false
  when: blixard_own.nodes is defined
