---
- name: Cancel the reboot
  ansible.builtin.fail:
    msg: "the host was not rebooted, because guests are still running on it: {{ blixard_still_on | join(', ') }}"
