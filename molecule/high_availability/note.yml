---
- name: Record the current state of the guests
  hosts: node1,node2
  gather_facts: false
  tasks:
    - name: Inspect the guests
      ansible.builtin.import_tasks: ../shared/tasks/look.yml

    - name: Save the state for later comparison
      ansible.builtin.copy:
        content: "{{ guests | to_json }}"
        dest: "{{ scratch }}/guests.json"
        mode: "0644"
      delegate_to: localhost
      run_once: true
