"""A server for restic's rest: backend with 40 ms of latency. Usage: server.py ADDRESS PAUSE_MARKS

It serves `files` in the current directory, and logs each request to `requests`. While the file `hold`
exists, the upload of a lock or snapshot creates `held-locks` or `held-snapshots` and waits for its removal.
"""

import json
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

LATENCY = 0.04


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def serve(self) -> None:
        name = self.path.split("?")[0]
        with open("requests", "a") as log:
            print(self.command, name, "paused" if any(Path(sys.argv[2]).glob("*")) else "", file=log)
        time.sleep(LATENCY)
        status, body = self.respond(Path("files" + name), name.endswith("/"))
        self.send_response(status)
        self.send_header("Content-Type", "application/vnd.x.restic.rest.v2")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def respond(self, path: Path, is_directory: bool) -> tuple[int, bytes]:
        if self.command == "POST":
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            if path.parent.name in ("locks", "snapshots") and Path("hold").exists():
                held = Path(f"held-{path.parent.name}")
                held.touch()
                while held.exists() and Path("hold").exists():
                    time.sleep(0.01)
            if not is_directory:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(body)
            return 200, b""
        if is_directory:
            entries = [{"name": file.name, "size": file.stat().st_size} for file in path.glob("*")]
            return 200, json.dumps(entries).encode()
        if not path.is_file():
            return 404, b""
        if self.command == "DELETE":
            path.unlink()
            return 200, b""
        first, last = self.headers.get("Range", "bytes=0-").removeprefix("bytes=").split("-")
        with path.open("rb") as file:
            file.seek(int(first))
            return 200, file.read(int(last) + 1 - int(first) if last else -1)

    do_GET = do_HEAD = do_POST = do_DELETE = serve


class Server(ThreadingHTTPServer):
    def server_bind(self) -> None:
        # The default also looks up the address's name.
        self.socket.bind(self.server_address)


# This port accepts connections and never responds.
with socket.create_server((sys.argv[1], 8001)):
    Server((sys.argv[1], 8000), Handler).serve_forever()
