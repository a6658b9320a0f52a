---
# Rebuild a lost cluster on new hosts, and bring its VMs back:
#   ansible-playbook -i INVENTORY blixard.core.recover_site -e blixard_deb=blixard_VERSION_amd64.deb \
#       -e blixard_recover_keys=/safe/pki -e blixard_recover_bucket=offsite -e blixard_recover_site_is_off=true
# To see first what each VM would lose, run the playbook with --tags install, and then with --check.
# The playbook runs on the inventory group blixard, and on the optional group blixard_relay. To list
# the variables:
#   ansible-doc -t role blixard.core.recover_site
- name: Set up the relays for nodes behind NAT
  hosts: "{{ groups.blixard_relay | default('!all', true) }}" # a missing group would cause a warning
  become: true
  gather_subset: [min]
  tags: [install]
  roles:
    - blixard.core.relay

- name: Recover the site
  hosts: blixard
  become: true
  gather_subset: [min]
  strategy: linear
  any_errors_fatal: true
  pre_tasks:
    - name: Check the variables and the hosts before anything is installed
      ansible.builtin.import_role:
        name: blixard.core.recover_site
        tasks_from: preflight
      tags: [install]
  roles:
    - role: blixard.core.node
      tags: [install]
    - role: blixard.core.recover_site
