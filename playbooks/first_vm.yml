---
# The VM of docs/getting-started/tutorial.md:
#   ansible-playbook -i INVENTORY playbooks/first_vm.yml
- name: Run a VM on the LAN
  hosts: blixard[0]
  become: true
  gather_facts: false
  tasks:
    - name: Create and start the VM
      blixard.core.blixard_vm:
        name: web1
        image: debian:13
        memory: 1GiB
        disk: 10GiB
        nics: [{network: lan}]
        ssh_keys: [~/.ssh/id_ed25519.pub]
        packages: [qemu-guest-agent]
        user_data:
          runcmd: [systemctl start qemu-guest-agent]
        state: started
        wait_for: [cloud_init, address]
        wait_timeout: 1200
      register: web1

    - name: Prepare the login
      when: not ansible_check_mode
      vars:
        address: "{{ web1.vm.status.addresses | first }}"
      block:
        - name: Wait for the guest's SSH server
          ansible.builtin.wait_for:
            host: "{{ address }}"
            port: 22
            search_regex: SSH
            timeout: 1200

        - name: Show how to log in
          ansible.builtin.debug:
            msg: ssh debian@{{ address }}
