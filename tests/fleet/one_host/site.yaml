# The values are spelled differently from the form that Bramble stores.
- hosts: localhost
  gather_facts: false
  tasks:
    # Ansible would wait for ever for a removal that is only acknowledged.
    - community.docker.docker_network:
        name: ingress
        state: absent
      register: removal
      failed_when: "'cannot be' not in removal.msg"
    - community.docker.docker_node:
        hostname: board2
        labels: {room: cellar}
    - community.docker.docker_network:
        name: front
        driver: overlay
        attachable: true
        driver_options: {com.docker.network.driver.mtu: "1400"}
        labels: {owner: home}
    - community.docker.docker_network:
        name: local
        driver_options: {com.docker.network.bridge.enable_icc: "true"}
        ipam_config: [{subnet: 172.30.7.0/24}]
    - community.docker.docker_volume:
        name: notes
        labels: {owner: home}
    - community.docker.docker_secret:
        name: password
        data: sesame
    - community.docker.docker_config:
        name: settings
        data: "colour=green"
    - community.docker.docker_image_tag:
        name: busybox
        repository: ["tools:1"]
    - community.docker.docker_swarm_service:
        name: web
        image: busybox
        command: sleep 1000
        replicas: 2
        env: {GREETING: hello}
        labels: {owner: home}
        placement: {constraints: ["node.role == manager", "node.labels.room != attic"]}
        cap_add: [sys_time]
        cap_drop: [mknod]
        mounts:
          - {type: bind, source: /proc/sys, target: /host/sys, readonly: true, propagation: private}
          - {type: bind, source: /dev, target: /host/dev, readonly: true, propagation: slave}
          - {type: tmpfs, source: "", target: /scratch, tmpfs_size: 1M}
        networks: [{name: front, aliases: [site], options: {flavour: plain}}]
        publish: [{published_port: 8080, target_port: 80}]
        secrets: [{secret_name: password}]
        configs: [{config_name: settings, filename: /etc/settings}]
        limits: {cpus: 0.5, memory: 64M}
        restart_config: {condition: on-failure, delay: 2s}
        update_config: {parallelism: 1, order: start-first}
        healthcheck: {test: [CMD, ls], interval: 1s}
        stop_grace_period: 3s
    - community.docker.docker_container:
        name: notes
        image: busybox
        command: sleep 1000
        capabilities: [sys_time]
        networks: [{name: local}]
        published_ports: ["8081:80"]
        volumes: ["notes:/notes"]
        mounts: [{type: bind, source: /dev, target: /host/dev, propagation: slave}]
        restart_policy: unless-stopped
