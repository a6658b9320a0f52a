---
# Configures the guests of site.yml, which the dynamic inventory finds by their labels. Replace
# these tasks with your own roles. To configure the guests of one team:
#   ansible-playbook -i inventories/site playbooks/site_guests.yml --limit team_shop
- name: Configure the databases
  hosts: role_db
  gather_facts: false
  vars:
    # The guest sees only the first 20 characters of a volume's name.
    device: /dev/disk/by-id/virtio-{{ blixard.spec.disks[0].volume[:20] }}
    configuration: /etc/postgresql/{{ site_postgresql_version }}/main
  tasks:
    # systemd formats the volume only if it has no file system, so a new VM keeps existing data.
    - name: Keep the data on the volume
      ansible.builtin.lineinfile:
        path: /etc/fstab
        search_string: " /var/lib/postgresql "
        line: "{{ device }} /var/lib/postgresql ext4 defaults,x-systemd.makefs 0 2"

    - name: Mount the volume
      ansible.builtin.systemd_service:
        name: var-lib-postgresql.mount
        state: started
        daemon_reload: true

    # Check mode skips this task, because the volume has not grown yet.
    - name: Grow the file system to the size of the volume
      ansible.builtin.command:
        cmd: resize2fs {{ device }}
      environment: {LC_ALL: C}
      register: resize
      changed_when: "'Nothing to do' not in resize.stderr"

    - name: Install PostgreSQL
      ansible.builtin.apt:
        name: postgresql
        cache_valid_time: 86400

    - name: Listen on the team's network
      ansible.builtin.lineinfile:
        path: "{{ configuration }}/postgresql.conf"
        regexp: ^#?listen_addresses
        line: listen_addresses = '*'
      notify: Restart PostgreSQL

    - name: Accept logins from the team's network
      ansible.builtin.lineinfile:
        path: "{{ configuration }}/pg_hba.conf"
        line: host all all samenet scram-sha-256
      notify: Restart PostgreSQL

  handlers:
    - name: Restart PostgreSQL
      ansible.builtin.systemd_service:
        name: postgresql
        state: restarted

- name: Configure the web servers
  hosts: role_web
  gather_facts: false
  tasks:
    - name: Install nginx
      ansible.builtin.apt:
        name: nginx
        cache_valid_time: 86400

    - name: Publish a start page
      ansible.builtin.lineinfile:
        path: /var/www/html/index.html
        regexp: ^<h1>
        line: <h1>{{ inventory_hostname }} of the team {{ blixard.tenant }}</h1>
        create: true
        mode: "0644"
