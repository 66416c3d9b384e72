# Bramble keeps your changes to this file when you add or remove a device.
services:
  wireguard:
    image: linuxserver/wireguard:1.0.20250521
    entrypoint:
      - sh
      - -ec
      - |
        wg-quick up /run/secrets/wg0.conf
        node=$$(awk '$$2 == "node" { print $$1; exit }' /etc/hosts)
        nft "define node = $$node; include \"/etc/vpn.nft\""
        exec coredns -conf /etc/Corefile
    restart: always
    cap_add: [NET_ADMIN]
    sysctls: {net.ipv4.ip_forward: "1"}
    extra_hosts: ["node:host-gateway"]
    ports: ["51820:51820/udp"]
    # The image declares a volume, which would tie the VPN to one node.
    tmpfs: [/config]
    secrets: [{source: wireguard, target: wg0.conf, mode: 0400}]
    configs:
      - {source: firewall, target: /etc/vpn.nft}
      - {source: names, target: /etc/Corefile}
    deploy:
      labels: {bramble.vpn: "${ENDPOINT}"}
secrets:
  wireguard: {environment: WIREGUARD}
configs:
  # Devices reach only this task's node, which serves the routes, published ports and dashboard.
  firewall:
    content: |
      table ip vpn {
        chain arrive {
          type nat hook prerouting priority dstnat
          iifname wg0 ip daddr 10.199.0.1 meta l4proto { tcp, udp } th dport != 53 dnat to $$node
        }
        chain pass {
          type filter hook forward priority filter; policy drop
          ct status dnat accept
        }
        chain leave {
          type nat hook postrouting priority srcnat
          iifname wg0 masquerade
        }
      }
  names:
    content: |
      bramble.internal local {
        bind 10.199.0.1
        template IN A {
          answer "{{ .Name }} 60 IN A 10.199.0.1"
        }
        template ANY ANY {
          rcode NOERROR
        }
      }
      . {
        bind 10.199.0.1
        forward . /etc/resolv.conf
      }
