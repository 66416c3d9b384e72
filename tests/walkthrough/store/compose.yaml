# The command, port and mounts of BigBear's entry. `tests/run real-apps` installs the original.
services:
  app:
    image: binwiederhier/ntfy
    command: [serve]
    restart: unless-stopped
    ports: ["7200:80"]
    volumes:
      - /DATA/AppData/$AppID/cache:/var/cache/ntfy
      - /DATA/AppData/$AppID/config:/etc/ntfy
x-casaos: {main: app, port_map: "7200"}
