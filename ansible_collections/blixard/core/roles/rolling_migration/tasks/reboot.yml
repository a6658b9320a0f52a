---
- name: Refuse an unsafe reboot
  ansible.builtin.include_tasks: bootable.yml
  when: blixard_check_host | bool

- name: List the guests that are still running
  ansible.builtin.command:
    argv: "{{ blixard_guests_command | blixard.core.as_list('command') }}"
  register: blixard_guests
  changed_when: false
  when: blixard_has_guests

- name: Refuse to reboot a host that has running guests
  ansible.builtin.include_tasks: still_on.yml
  when: blixard_still_on | length > 0

- name: Ask the cluster before the reboot
  ansible.builtin.include_tasks: before_disruption.yml
  vars:
    blixard_step: reboot

- name: Schedule the reboot for after the run
  ansible.builtin.include_tasks: reboot_later.yml
  when: blixard_steers

- name: Reboot the host
  ansible.builtin.include_tasks: reboot_now.yml
  when: not blixard_steers
