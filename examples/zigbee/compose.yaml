# Zigbee2MQTT keeps its data on a NAS, so it can follow the stick to any node.
# Replace the USB ID (see `lsusb`) and the NAS address.
services:
  zigbee2mqtt:
    image: koenkk/zigbee2mqtt
    devices: ["usb:10c4:ea60:/dev/zigbee"]
    volumes: ["zigbee:/app/data"]
  homeassistant:
    image: ghcr.io/home-assistant/home-assistant:stable
    network_mode: host
    privileged: true
    volumes: ["home:/config"]

volumes:
  home:
  zigbee:
    driver_opts: {type: nfs, o: addr=192.168.1.2, device: ":/volume1/zigbee"}
