---
- name: Detect whether the host needs a reboot
  ansible.builtin.include_tasks:
    file: "{{ blixard_check_file }}"
  when: blixard_reboot_reason is not defined or blixard_reboot_check_tasks | length > 0

- name: Record the reasons for a reboot
  ansible.builtin.set_fact:
    blixard_why: >-
      {{ [blixard_reboot_reason] | select if blixard_reboot_reason is defined else blixard_reasons.stdout_lines }}
