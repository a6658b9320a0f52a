---
- name: Note how the guests are now
  hosts: blixard
  gather_facts: false
  tasks:
    - name: Look at them
      ansible.builtin.import_tasks: tasks/look.yml

    - name: Keep it for later
      ansible.builtin.copy:
        content: "{{ guests | to_json }}"
        dest: "{{ scratch }}/guests.json"
        mode: "0644"
      delegate_to: localhost
      run_once: true
