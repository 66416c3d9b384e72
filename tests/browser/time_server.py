"""An SNTP server that is ahead of this machine's clock: time_server.py ADDRESS SECONDS"""

import socket
import struct
import sys
import time

NTP_TO_UNIX_SECONDS = 2_208_988_800
# Version 4, server mode, stratum 2; no root delay or dispersion.
HEADER = struct.pack("!BBbb12x", 4 << 3 | 4, 2, 6, -20)

with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as server:
    server.bind((sys.argv[1], 123))
    while True:
        request, client = server.recvfrom(48)
        now = struct.pack("!Q", int((time.time() + float(sys.argv[2]) + NTP_TO_UNIX_SECONDS) * 2**32) % 2**64)
        server.sendto(HEADER + now + request[40:48] + now + now, client)
