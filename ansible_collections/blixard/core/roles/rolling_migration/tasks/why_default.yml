---
- name: Run the default reboot detection
  ansible.builtin.script:
    cmd: why_reboot.sh {{ blixard_most_uptime_hours }} {{ blixard_accepted | map('quote') | join(' ') }}
  register: blixard_reasons
  changed_when: false
  check_mode: false
