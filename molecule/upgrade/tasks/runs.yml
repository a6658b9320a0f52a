---
- name: Ask systemd for the daemon's process
  ansible.builtin.command:
    argv: [systemctl, show, --property=MainPID, --value, blixardd.service]
  register: daemon
  changed_when: false

- name: Check which version the daemon has loaded
  ansible.builtin.command:
    argv: [grep, -oE, "/opt/blixard/[^/]+", "/proc/{{ daemon.stdout }}/maps"]
  register: loaded
  changed_when: false
  failed_when: loaded.stdout_lines | unique != ['/opt/blixard/' ~ version]
