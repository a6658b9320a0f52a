---
- name: Detect whether the host still needs a reboot
  ansible.builtin.include_tasks:
    file: "{{ blixard_check_file }}"

- name: Check that the reboot has had its effect
  ansible.builtin.fail:
    msg: >-
      after the reboot, the reason remains: {{ blixard_remaining_reason }}.
      {{ 'Check the default entry of the boot loader.' if blixard_remaining_id is match('kernel/') else '' }}
      {{ 'Then reboot the host by hand.' if blixard_steers else '' }}
      If this is intended, run the playbook with
      -e blixard_accept={{ (blixard_accepted + [blixard_remaining_id]) | join(',') }}
  when: blixard_remaining_reason | length > 0 and blixard_remaining_id not in blixard_accepted
