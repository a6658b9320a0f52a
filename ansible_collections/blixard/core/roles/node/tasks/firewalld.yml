---
- name: Open the ports in the runtime and permanent configuration
  ansible.builtin.command:
    argv: "{{ ['firewall-cmd'] + item + blixard_opens }}"
  loop: [[], [--permanent]]
  loop_control:
    label: "{{ item | first | default('now') }}"
  register: blixard_opened
  changed_when: blixard_opened.stderr.count('ALREADY_ENABLED') < blixard_opens | length
  vars:
    blixard_opens: >-
      {{ blixard_all_ports | map('regex_replace', '^(.*)$', '--add-port=\1/tcp') +
         blixard_udp_ports | map('regex_replace', '^(.*)$', '--add-port=\1/udp') }}
