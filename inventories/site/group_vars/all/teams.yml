---
teams:
  - name: shop
    subnet: 10.20.1.0/24
    quota: {vms: 10, vcpus: 16, memory: 16GiB, disk: 200GiB}
    web_servers: [{name: shop-web1}, {name: shop-web2}]
    database: {volume_size: 10GiB}

  - name: blog
    subnet: 10.20.2.0/24
    quota: {vms: 5, vcpus: 8, memory: 8GiB, disk: 100GiB}
    web_servers: [{name: blog-web1}]
