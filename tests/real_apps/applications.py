"""Each application writes and reads named records through its own API."""

import base64
import hashlib
import json
import smtplib
import time
from abc import ABC, abstractmethod
from pathlib import Path
from urllib.error import HTTPError

import yaml
from client import TIMEOUT, basic, bramble, request, run, when_available


class Application(ABC):
    entry: str
    page = "/"
    page_text: str
    # The user of its main process.
    uid = 0
    install_options: tuple[str, ...] = ()
    update_renames_data = False

    def __init__(self) -> None:
        self.stack = self.entry.rpartition(".")[2]
        self.host = f"{self.stack}.local"
        self.url = f"http://{self.host}"
        self.headers: dict[str, str] = {}

    def container(self, service: str) -> str:
        label = f"label=com.docker.swarm.service.name={self.stack}_{service}"
        (container,) = run("docker", "ps", "--quiet", "--filter", label).split()
        return container

    def execute(self, service: str, script: str) -> str:
        return run("docker", "exec", self.container(service), "sh", "-c", script)

    def call(self, path: str, body: dict | None = None) -> dict | list:
        return json.load(request(self.url + path, body, self.headers))

    def open(self) -> None:
        page = when_available(lambda: request(self.url + self.page, headers=self.headers).read().decode())
        assert self.page_text in page, page
        deadline = time.monotonic() + TIMEOUT
        while not self.has_loaded():
            assert time.monotonic() < deadline, f"{self.stack} did not load its data"
            time.sleep(0.5)

    def has_loaded(self) -> bool:
        """Some programs serve requests before they have read their data."""
        return True

    def set_up(self, passwords: dict[str, str]) -> None:
        """Does what an administrator would do after the installation, which printed the passwords."""
        assert not passwords, passwords.keys()

    @abstractmethod
    def write(self, name: str) -> None: ...

    @abstractmethod
    def read(self) -> list[str]: ...


class IHateMoney(Application):
    entry = "com.bigbeartechworld.ihatemoney"
    page_text = "Manage your shared"
    update_renames_data = True

    def query(self, password: str, statement: str) -> str:
        client = f'mariadb -N -h 127.0.0.1 -u "$MYSQL_USER" -p"{password}" --default-character-set=utf8mb4 ihatemoney'
        return self.execute("big-bear-ihatemoney-db", f"{client} -e '{statement}' 2>&1 || true")

    def set_up(self, passwords: dict[str, str]) -> None:
        self.open()
        assert self.query("password", "select 1").startswith("ERROR 1045"), "the store's password works"
        self.call("/api/projects", {"id": "flat", "name": "flat", "password": "code", "contact_email": "a@example.org"})
        self.headers = basic("flat", "code")
        self.member = self.call("/api/projects/flat/members", {"name": "Ada"})

    def write(self, name: str) -> None:
        bill = {"what": name, "date": "2026-01-01", "amount": "12.5", "payer": self.member, "payed_for": [self.member]}
        self.call("/api/projects/flat/bills", bill)

    def read(self) -> list[str]:
        names = [bill["what"] for bill in self.call("/api/projects/flat/bills")]
        rows = self.query("$MYSQL_PASSWORD", "select what from bill").splitlines()
        assert sorted(rows) == sorted(names), rows
        return names


class Mailpit(Application):
    entry = "com.bigbeartechworld.mailpit"
    page_text = "<title>Mailpit"

    def set_up(self, passwords: dict[str, str]) -> None:
        # The entry mounts /data, but leaves the database in /tmp. An update that dropped this edit would lose the mail.
        bramble("stack", "export", self.stack, "--output", "edited")
        file = Path("edited/compose.yaml")
        compose = yaml.safe_load(file.read_text())
        environment = compose["services"]["app"]["environment"]
        environment["MP_DATABASE"] = "/data/mailpit.db"
        file.write_text(yaml.safe_dump(compose))
        bramble("stack", "deploy", "-c", str(file), self.stack)

    def write(self, name: str) -> None:
        with when_available(lambda: smtplib.SMTP(self.host, 1025, "laptop", TIMEOUT)) as server:
            server.sendmail("a@example.org", "b@example.org", f"Subject: {name}\r\n\r\nHello\r\n")

    def read(self) -> list[str]:
        return [message["Subject"] for message in self.call("/api/v1/messages")["messages"]]


class NodeRed(Application):
    entry = "org.icewhale.nodered"
    page_text = "<title>Node-RED"
    uid = 1000
    install_options = ("--allow", "host-network")
    update_renames_data = True

    def write(self, name: str) -> None:
        self.call("/flow", {"label": name, "nodes": []})

    def read(self) -> list[str]:
        return [node["label"] for node in self.call("/flows") if node["type"] == "tab"]

    def has_loaded(self) -> bool:
        return self.call("/flows/state")["state"] == "start"


class Ntfy(Application):
    entry = "com.bigbeartechworld.ntfysh"
    # conda-forge's build has no web interface.
    page = "/v1/health"
    page_text = '"healthy":true'

    def set_up(self, passwords: dict[str, str]) -> None:
        # By default, ntfy keeps messages only in memory.
        Path("server.yml").write_text("cache-file: /var/cache/ntfy/cache.db\n")
        bramble("volume", "cp", "server.yml", f"{self.stack}.config:")
        bramble("stack", "restart", self.stack)

    def write(self, name: str) -> None:
        self.call("/", {"topic": "home", "message": name})

    def read(self) -> list[str]:
        return [json.loads(line)["message"] for line in request(f"{self.url}/home/json?poll=1")]


class Transmission(Application):
    entry = "org.icewhale.transmission"
    page_text = "<title>Transmission"
    uid = 1000

    def set_up(self, passwords: dict[str, str]) -> None:
        self.headers = basic("casaos", passwords["PASS"])
        self.open()
        try:
            request(self.url, headers=basic("casaos", "casaos"))
        except HTTPError as error:
            assert error.code == 401, error
        else:
            raise AssertionError("the store's password works")

    def has_loaded(self) -> bool:
        # The daemon holds its log back until it has loaded the torrents.
        return " started " in run("sh", "-c", "docker logs $0 2>&1", self.container("transmission"))

    def rpc(self, method: str, **arguments: object) -> dict:
        body = {"method": method, "arguments": arguments}
        try:
            response = self.call("/transmission/rpc", body)
        except HTTPError as error:
            if error.code != 409:
                raise
            self.headers["X-Transmission-Session-Id"] = error.headers["X-Transmission-Session-Id"]
            response = self.call("/transmission/rpc", body)
        assert response["result"] == "success", response
        return response["arguments"]

    def write(self, name: str) -> None:
        # One file that contains its own name, and no tracker.
        info = f"d4:infod6:lengthi{len(name)}e4:name{len(name)}:{name}12:piece lengthi16384e6:pieces20:"
        torrent = info.encode() + hashlib.sha1(name.encode()).digest() + b"ee"
        self.rpc("torrent-add", metainfo=base64.b64encode(torrent).decode(), paused=True)

    def read(self) -> list[str]:
        return [torrent["name"] for torrent in self.rpc("torrent-get", fields=["name"])["torrents"]]


APPLICATIONS = {app.stack: app for app in (IHateMoney(), Mailpit(), NodeRed(), Ntfy(), Transmission())}
