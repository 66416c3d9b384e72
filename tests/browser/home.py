"""A typical home with 30 services. Every image is busybox under another name."""

import json
from typing import Any

from harness import Dashboard

SERVE = (
    "trap exit TERM; echo 'Loading configuration'; echo 'No cache found, rebuilding it' >&2; "
    "echo 'Ready to accept connections'; busybox hostname > /tmp/index.html; busybox httpd -f -h /tmp & wait"
)
FILL = "busybox seq 90000 > /data/records; "
FAIL = "echo 'Opening /dev/ttyUSB0'; busybox sleep 1; echo 'Error: no Zigbee adapter found' >&2; exit 3"

STACKS: dict[str, dict[str, dict[str, Any]]] = {
    "immich": {
        "server": {"image": "immich-app/server:v1.135", "port": 2283, "volume": "library", "secret": True},
        "machine-learning": {"image": "immich-app/machine-learning:v1.135"},
        "database": {"image": "postgres:16", "volume": "database", "secret": True},
        "redis": {"image": "redis:7"},
    },
    "nextcloud": {
        "app": {"image": "nextcloud:31", "port": 9080, "volume": "files", "secret": True},
        "cron": {"image": "nextcloud:31"},
        "database": {"image": "postgres:16", "volume": "database", "secret": True},
        "redis": {"image": "redis:7"},
    },
    "paperless": {
        "web": {"image": "paperless-ngx:2.17", "port": 9010, "volume": "documents"},
        "broker": {"image": "redis:7"},
        "gotenberg": {"image": "gotenberg/gotenberg:8"},
        "tika": {"image": "apache/tika:3"},
    },
    "home-assistant": {
        "core": {"image": "homeassistant/home-assistant:stable", "port": 8123, "volume": "config"},
        "mosquitto": {"image": "eclipse-mosquitto:2"},
        "zigbee2mqtt": {"image": "koenkk/zigbee2mqtt:2", "script": FAIL},
    },
    "monitoring": {
        "grafana": {"image": "grafana/grafana:12", "port": 3000},
        "prometheus": {"image": "prom/prometheus:v3", "volume": "metrics"},
        "alertmanager": {"image": "prom/alertmanager:v0.28"},
        "exporter": {"image": "prom/node-exporter:v1", "deploy": "mode: global"},
    },
    "jellyfin": {
        "server": {"image": "jellyfin/jellyfin:10", "port": 8096, "volume": "config"},
        "requests": {"image": "jellyseerr:2"},
    },
    "pihole": {
        "dns": {"image": "pihole/pihole:2025", "port": 9053, "deploy": "replicas: 2"},
        "unbound": {"image": "unbound:1"},
    },
    "searxng": {"web": {"image": "searxng/searxng:2025", "port": 9888}, "cache": {"image": "redis:7"}},
    "vaultwarden": {"server": {"image": "vaultwarden/server:1.34", "port": 9222, "volume": "data", "secret": True}},
    "homepage": {"web": {"image": "nginx:1.28", "port": 9300, "deploy": "replicas: 2"}},
    "minecraft": {"server": {"image": "itzg/minecraft-server:java21"}, "map": {"image": "nginx:1.28"}},
}


def compose(services: dict[str, dict[str, Any]]) -> str:
    lines = ["services:"]
    for name, service in services.items():
        script = service.get("script", FILL + SERVE if "volume" in service else SERVE)
        lines += [f"  {name}:", f"    image: {service['image']}", f"    command: [sh, -c, {json.dumps(script)}]"]
        lines += ["    environment:", "      TZ: ${TZ}"]
        if "port" in service:
            lines += ["    ports:", f'      - "{service["port"]}:80"']
        if "volume" in service:
            lines += ["    volumes:", f"      - {service['volume']}:/data"]
        if "secret" in service:
            lines += ["    secrets: [password]"]
        deploy = "restart_policy: {delay: 15s}" if script == FAIL else service.get("deploy")
        if deploy:
            lines += ["    deploy:", f"      {deploy}"]
    if volumes := [f"  {it['volume']}:" for it in services.values() if "volume" in it]:
        lines += ["volumes:", *volumes]
    if any("secret" in it for it in services.values()):
        lines += ["secrets:", "  password:", "    file: ./password.txt"]
    return "\n".join(lines) + "\n"


def tag_images(ui: Dashboard) -> None:
    for image in {service["image"] for services in STACKS.values() for service in services.values()}:
        repository, tag = image.split(":")
        ui.api("POST", f"/images/busybox/tag?repo={repository}&tag={tag}")


def deploy(ui: Dashboard, name: str) -> None:
    files = {".env": "TZ=Europe/Berlin\n", "password.txt": "example"}
    ui.deploy(name, compose(STACKS[name]), files, wait=name != "home-assistant")


def populate(ui: Dashboard) -> None:
    tag_images(ui)
    for name in STACKS:
        deploy(ui, name)
    ui.api("POST", "/bramble/stacks/minecraft/stop")
    container = {"Image": "busybox", "Command": ["sh", "-c", SERVE]}
    ui.api("POST", "/services/create", {"Name": "dynamic-dns", "TaskTemplate": {"ContainerSpec": container}})
