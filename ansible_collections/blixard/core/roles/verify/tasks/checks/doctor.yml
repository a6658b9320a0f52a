---
- name: Run blixard doctor
  ansible.builtin.command:
    argv: "{{ blixard_verify_probe + ['doctor'] }}"
  register: blixard_verify_doctor
  changed_when: false

- name: Record the result
  ansible.builtin.import_tasks: ../record.yml
  vars:
    blixard_verify_observation:
      findings: "{{ blixard_verify_doctor.stdout | from_json }}"
