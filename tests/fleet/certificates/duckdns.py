"""DuckDNS's API in front of pebble-challtestsrv. An update waits while the file `hold` exists."""

import json
import ssl
import time
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qsl, urlsplit


class Update(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        query = dict(parse_qsl(urlsplit(self.path).query))
        is_accepted = query.get("token") == "right-token"
        if is_accepted:
            action = "clear-txt" if query["clear"] == "true" else "set-txt"
            print(action, flush=True)
            while Path("hold").exists():
                time.sleep(0.05)
            record = {"host": f"{query['domains']}.duckdns.org.", "value": query["txt"]}
            dns = HTTPConnection("127.0.0.1", 8055)
            dns.request("POST", f"/{action}", json.dumps(record))
            dns.getresponse().read()
        self.send_response(200)
        self.send_header("Content-Length", "2")
        self.end_headers()
        self.wfile.write(b"OK" if is_accepted else b"KO")


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain("server.pem", "server.key")
server = ThreadingHTTPServer(("10.67.0.200", 8443), Update)
server.socket = context.wrap_socket(server.socket, server_side=True)
server.serve_forever()
