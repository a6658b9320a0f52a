---
- name: Use the cluster from the controller
  hosts: blixard[0]
  gather_facts: false
  vars:
    ca: "{{ scratch }}/ca.pem"
  tasks:
    - name: Fetch the CA's certificate
      ansible.builtin.fetch:
        src: /var/lib/blixard/ca.pem
        dest: "{{ ca }}"
        flat: true

    - name: Create an API token
      ansible.builtin.command:
        argv: [blixard, token, create, --name, molecule, --role, operator, --quiet]
      register: token
      changed_when: true
      no_log: true

    - name: Run the quickstart
      ansible.builtin.command:
        argv: [ansible-playbook, "{{ checkout }}/playbooks/quickstart.yml", -e, "image_path={{ guest_image }}"]
      environment:
        BLIXARD_ENDPOINT: https://{{ lab_address }}:8001
        BLIXARD_TOKEN: "{{ token.stdout }}"
        BLIXARD_CA_FILE: "{{ ca }}"
      delegate_to: localhost
      changed_when: true
