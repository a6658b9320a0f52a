---
- name: Detect whether the host needs a reboot
  ansible.builtin.include_tasks:
    file: "{{ blixard_check_file }}"
  when: blixard_detects_reasons

- name: Record the reasons for a reboot
  ansible.builtin.set_fact:
    blixard_why: >-
      {{ ['upgrade to Debian 13'] if blixard_changes_release
         else [blixard_reboot_reason] | select if blixard_reboot_reason is defined else blixard_reasons.stdout_lines }}
