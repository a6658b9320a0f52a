---
# Docker sets the policy DROP only if it turns forwarding on itself, which can first happen after a reboot.
- name: Look for Docker and for a forward chain that drops in iptables
  ansible.builtin.command:
    argv: [sh, -c, "command -v iptables >/dev/null && { command -v dockerd; iptables --wait --list-rules FORWARD; }"]
  register: blixard_iptables
  changed_when: false
  failed_when: false # iptables may not be installed
  check_mode: false

- name: Allow the guests' traffic in iptables
  when: blixard_iptables.stdout is search('(?m)/dockerd$|^-P FORWARD DROP$')
  vars:
    blixard_iptables_rules: >-
      {{ ['-i bxn+', '-o bxn+ -m conntrack --ctstate RELATED,ESTABLISHED']
         + blixard_accepted_bridges | map('regex_replace', '^(.+)$', '-i \1 -o \1') | list }}
  block:
    - name: Install the service that adds the rules
      ansible.builtin.template:
        src: blixard-forwarding.service.j2
        dest: /etc/systemd/system/blixard-forwarding.service
        mode: "0644"
      register: blixard_forwarding_unit

    - name: Enable the service that adds the rules
      ansible.builtin.systemd_service:
        name: blixard-forwarding.service
        enabled: true
        daemon_reload: true
      when: not (ansible_check_mode and blixard_forwarding_unit is changed)

    - name: Add the rules
      ansible.builtin.command:
        argv: [systemctl, start, blixard-forwarding.service]
      changed_when: true
      when: blixard_listed_rules is not subset(blixard_iptables.stdout_lines)
      vars:
        blixard_listed_rules: >-
          {{ blixard_iptables_rules | map('regex_replace', '^(.+)$', '-A FORWARD \1 -j ACCEPT') | list }}
