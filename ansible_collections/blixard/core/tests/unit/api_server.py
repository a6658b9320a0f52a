# Copyright (c) Blixard contributors
# GNU General Public License v3.0+ (see LICENSES/GPL-3.0-or-later.txt or https://www.gnu.org/licenses/gpl-3.0.txt)
# SPDX-License-Identifier: GPL-3.0-or-later

"""An HTTP server on real sockets whose replies are scripted by method."""

from __future__ import annotations

import collections
import datetime
import http.server
import ipaddress
import json
import os
import socketserver
import ssl
import threading
from urllib.parse import parse_qs, urlsplit

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

Request = collections.namedtuple("Request", "method headers body query connection")


class _UnixServer(socketserver.ThreadingMixIn, socketserver.UnixStreamServer):
    daemon_threads = True


class _TcpServer(socketserver.ThreadingMixIn, http.server.HTTPServer):
    daemon_threads = True


class _Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def setup(self):
        super().setup()
        self.api = self.server.api
        self.connection_number = self.api.next_connection()

    def address_string(self):
        return "client"

    def log_message(self, format, *args):
        return

    def handle_expect_100(self):
        refusal = self.api.refusals.get(self._method())
        if refusal is None:
            return super().handle_expect_100()
        self.api.record(self._request(b""))
        self.close_connection = True
        refusal(self)
        return False

    def do_POST(self):
        length = int(self.headers.get("Content-Length", 0))
        self.api.record(self._request(self.rfile.read(length)))
        self.api.next_reply(self._method())(self)

    def _method(self):
        return urlsplit(self.path).path[len("/v1/") :]

    def _request(self, body):
        query = parse_qs(urlsplit(self.path).query)
        return Request(self._method(), dict(self.headers), body, query, self.connection_number)

    def send_body(self, status, content_type, data, close=False):
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.send_header("Content-Length", str(len(data)))
        if close:
            self.send_header("Connection", "close")
        self.end_headers()
        self.wfile.write(data)


class ApiServer:
    """Replies to each method from its list; the last one of a list is repeated.

    `requests` holds what arrived, in order; `connections` counts the accepted ones.
    """

    def __init__(self, server, endpoint):
        self.endpoint = endpoint
        self.requests = []
        self.refusals = {}
        self.connections = 0
        self._replies = {}
        self._lock = threading.Lock()
        self._server = server
        server.api = self
        self._thread = threading.Thread(target=server.serve_forever, args=(0.01,))
        self._thread.start()

    def script(self, method, *replies):
        self._replies[method] = list(replies)

    def close(self):
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    def of(self, method):
        """The JSON bodies of the requests for `method`."""
        found = [request for request in self.requests if request.method == method]
        return [json.loads(request.body) for request in found]

    def next_connection(self):
        with self._lock:
            self.connections += 1
            return self.connections

    def record(self, request):
        with self._lock:
            self.requests.append(request)

    def next_reply(self, method):
        with self._lock:
            replies = self._replies.get(method)
            if not replies:
                return error("internal", "no reply scripted for " + method, status=500)
            return replies.pop(0) if len(replies) > 1 else replies[0]


def unix_server(path):
    return ApiServer(_UnixServer(str(path), _Handler), "unix://{0}".format(path))


def tls_server(directory):
    """A server on 127.0.0.1 with a certificate of its own; returns it and the CA file."""
    certificate, key = _self_signed(directory)
    server = _TcpServer(("127.0.0.1", 0), _Handler)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    # The handshake belongs to the connection's thread: a client that refuses must not stop accept.
    server.socket = context.wrap_socket(
        server.socket, server_side=True, do_handshake_on_connect=False
    )
    server.handle_error = lambda request, address: None
    return ApiServer(server, "https://127.0.0.1:{0}".format(server.server_port)), certificate


def _self_signed(directory):
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "test")])
    now = datetime.datetime.now(datetime.timezone.utc)
    names = x509.SubjectAlternativeName([x509.IPAddress(ipaddress.ip_address("127.0.0.1"))])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - datetime.timedelta(hours=1))
        .not_valid_after(now + datetime.timedelta(hours=1))
        .add_extension(names, critical=False)
        .add_extension(x509.BasicConstraints(ca=True, path_length=None), critical=True)
        .sign(key, hashes.SHA256())
    )
    certificate_path = os.path.join(str(directory), "ca.pem")
    key_path = os.path.join(str(directory), "key.pem")
    with open(certificate_path, "wb") as target:
        target.write(certificate.public_bytes(serialization.Encoding.PEM))
    with open(key_path, "wb") as target:
        target.write(
            key.private_bytes(
                serialization.Encoding.PEM,
                serialization.PrivateFormat.PKCS8,
                serialization.NoEncryption(),
            )
        )
    return certificate_path, key_path


def reply(payload, close=False):
    data = json.dumps(payload).encode("utf-8")
    return lambda handler: handler.send_body(200, "application/json", data, close)


def raw_reply(status, text):
    return lambda handler: handler.send_body(status, "text/plain", text.encode("utf-8"))


def error(code, message, status=400, field="", retry_after=None, reason=None):
    payload = {
        "error": {"code": code, "message": message, "field": field, "retry_after": retry_after}
    }
    if reason:
        payload["error"]["reason"] = reason
    data = json.dumps(payload).encode("utf-8")
    return lambda handler: handler.send_body(status, "application/json", data)


def hang_up(handler):
    """Ends the connection after the request, without a reply."""
    handler.close_connection = True


def silent_until(event):
    """Reads the request and says nothing before `event` is set."""

    def run(handler):
        event.wait(60)
        handler.close_connection = True

    return run


def lines(*items, broken=False):
    """An NDJSON stream in chunks; `broken` ends it without the last chunk."""

    def run(handler):
        handler.send_response(200)
        handler.send_header("Content-Type", "application/x-ndjson")
        handler.send_header("Transfer-Encoding", "chunked")
        handler.end_headers()
        for item in items:
            data = json.dumps(item).encode("utf-8") + b"\n"
            handler.wfile.write(b"%x\r\n%s\r\n" % (len(data), data))
        if broken:
            handler.close_connection = True
        else:
            handler.wfile.write(b"0\r\n\r\n")

    return run
