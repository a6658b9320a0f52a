---
- name: Write the report to a file on the controller
  ansible.builtin.copy:
    content: "{{ blixard_report_outcomes | to_nice_json }}\n"
    dest: "{{ blixard_report | realpath }}"
    mode: "0644"
  delegate_to: localhost
  become: false
  run_once: true
  changed_when: false
