---
# Upgrade the hosts and reboot those that need it, while their VMs keep running. To resume an
# interrupted run, run the playbook again:
#   ansible-playbook -i INVENTORY blixard.core.rolling_migration
# --check shows the planned migrations and their estimated duration. The playbook runs on the
# inventory group blixard. To list the variables:
#   ansible-doc -t role blixard.core.rolling_migration
- name: Upgrade and reboot the hosts in sequence
  hosts: blixard
  become: true
  gather_facts: false # the role gathers facts, and waits for hosts that an earlier run has rebooted
  strategy: linear # any other strategy would process all hosts at once
  roles:
    - blixard.core.rolling_migration
