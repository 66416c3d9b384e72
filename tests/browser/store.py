"""A store in the CasaOS format on the browser's computer, which records its requests."""

import hashlib
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from harness import MARKUP

ADDRESS = "10.67.0.222"
# The harness fails on any logged error, so it would notice the script.
ICON = """<svg xmlns="http://www.w3.org/2000/svg" width="64" height="64">
<script>console.error('the icon ran')</script><circle cx="32" cy="32" r="24" fill="teal"/></svg>"""


class Store(ThreadingHTTPServer):
    def __init__(self) -> None:
        super().__init__((ADDRESS, 0), Handler)
        self.url = f"http://{ADDRESS}:{self.server_port}/index.json"
        self.requests: list[str] = []
        self.listings: dict[str, dict[str, Any]] = {}
        self.files = {"/store.json": json.dumps({"name": "Garden Store", "maintainer": MARKUP})}
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def publish(self, name: str, compose: str, about: dict[str, Any] | None = None, **fields: Any) -> None:
        details = {"description": f"**Keeps** {MARKUP}", "update_at": "2026-04-07", "website": "javascript:void(0)"}
        details |= about or {}
        files = {"icon.svg": ICON, "docker-compose.yml": compose, "meta.json": json.dumps(details)}
        self.files.update({f"/{name}/{path}": text for path, text in files.items()})
        self.listings[name] = {
            "id": f"org.example.{name}",
            "title": name.capitalize(),
            "tagline": f"All about {name}",
            "category": "Others",
            "architectures": ["amd64", "arm64"],
            "icon": f"/{name}/icon.svg",
            "compose_url": f"/{name}/docker-compose.yml",
            "meta_url": f"/{name}/meta.json",
            "content_hash": hashlib.sha256(compose.encode()).hexdigest()[:8],
        } | fields

    def read(self, path: str) -> str | None:
        self.requests.append(path)
        if path == "/index.json":
            return json.dumps({"version": 2, "apps": list(self.listings.values())})
        return self.files.get(path)

    def stop(self) -> None:
        self.shutdown()
        self.server_close()


class Handler(BaseHTTPRequestHandler):
    server: Store

    def do_GET(self) -> None:
        text = self.server.read(self.path)
        self.send_response(404 if text is None else 200)
        self.end_headers()
        self.wfile.write((text or "").encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Keeps the requests out of the test's output."""
