---
- name: Run the default reboot detection
  ansible.builtin.script:
    cmd: why_reboot.sh {{ blixard_most_uptime_hours }}
  register: blixard_reasons
  changed_when: false
  check_mode: false
