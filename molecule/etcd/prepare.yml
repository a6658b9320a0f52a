---
- name: Close all ports but that of ssh
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Write the rules
      ansible.builtin.copy:
        content: |
          flush ruleset
          table inet filter {
            chain input {
              type filter hook input priority filter; policy drop;
              iif lo accept
              ct state established,related accept
              tcp dport 22 accept
            }
          }
        dest: /etc/nftables.conf
        mode: "0755"

    - name: Put them in force
      ansible.builtin.systemd_service:
        name: nftables.service
        state: started
        enabled: true

- name: Have lists of packages, which a run with --check does not fetch
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Fetch them
      ansible.builtin.apt:
        update_cache: true
