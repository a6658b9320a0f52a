---
- name: Reboot the host
  ansible.builtin.reboot:
    reboot_command: "{{ blixard_reboot_command | default(omit, true) }}"
    boot_time_command: "{{ blixard_boot_time_command }}"
    test_command: "{{ blixard_reboot_test_command }}"
    reboot_timeout: "{{ blixard_reboot_timeout }}"
    msg: Blixard has drained this host for a reboot
  register: blixard_step_result
