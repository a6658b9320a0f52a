---
- name: Close all ports except SSH
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Write the firewall rules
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

    - name: Apply the firewall rules
      ansible.builtin.systemd_service:
        name: nftables.service
        state: started
        enabled: true

- name: Prepare the package lists, which a run with --check does not fetch
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Update the package lists
      ansible.builtin.apt:
        update_cache: true
