"""A loopback AWX API with the parts that awx/configure.yml uses. It records every request."""

from __future__ import annotations

import json
from dataclasses import dataclass
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from urllib.parse import parse_qsl, urlsplit

Json = dict[str, Any]
PREFIX = "/api/v2/"
MACHINE = {"fields": [{"id": "username"}, {"id": "ssh_key_data", "secret": True}]}
TEMPLATES = ("job_templates", "workflow_job_templates", "projects", "inventory_sources")
LINKS = {("job_templates", "credentials"), ("workflow_job_template_nodes", "success_nodes")}


@dataclass(frozen=True)
class Request:
    """`path` has the parts after /api/v2/."""

    method: str
    path: tuple[str, ...]
    query: dict[str, str]
    body: Json


class Awx(HTTPServer):
    """Starts out like a new AWX. Ids are unique across all kinds of object."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.requests: list[Request] = []
        self.objects: dict[int, Json] = {}
        self._add("organizations", {"name": "Default"})
        self._add("credential_types", {"name": "Machine", "inputs": MACHINE, "injectors": {}})

    def find(self, kind: str, /, **fields: object) -> list[Json]:
        """Return the objects that have these values, including their secrets."""
        kinds = TEMPLATES if kind == "unified_job_templates" else (kind,)
        return [
            item
            for item in self.objects.values()
            if item["list"] in kinds and all(str(item.get(k)) == str(v) for k, v in fields.items())
        ]

    def get_one(self, kind: str, /, **fields: object) -> Json:
        (found,) = self.find(kind, **fields)
        return found

    def answer(self, request: Request) -> tuple[HTTPStatus, Json | None]:
        self.requests.append(request)
        kind, *rest = request.path
        if rest:
            return self._answer_for(self.get_one(kind, id=rest[0]), request)
        if request.method == "POST":
            return HTTPStatus.CREATED, self._add(kind, request.body)
        return HTTPStatus.OK, self._page(self.find(kind, **request.query))

    def _answer_for(self, item: Json, request: Request) -> tuple[HTTPStatus, Json | None]:
        match request.method, *request.path[2:]:
            case ["GET" | "PATCH"]:
                item.update(request.body)
                return HTTPStatus.OK, self._shown(item)
            case "GET", "survey_spec":
                return HTTPStatus.OK, item.get("survey_spec", {})
            case "POST", "survey_spec":
                item["survey_spec"] = request.body
                return HTTPStatus.OK, None
            case "POST", "update":
                done = {"finished": True, "failed": False, "scm_revision": item["scm_revision"]}
                return HTTPStatus.ACCEPTED, self._add("project_updates", done)
            case "POST", "create_approval_template":
                approval = self._add("workflow_approval_templates", request.body)
                item["unified_job_template"] = approval["id"]
                item["related"]["unified_job_template"] = approval["url"]
                return HTTPStatus.CREATED, approval
            case "GET", link if (item["list"], link) in LINKS:
                return HTTPStatus.OK, self._page([self.objects[n] for n in item.get(link, [])])
            case "POST", link if (item["list"], link) in LINKS:
                item.setdefault(link, []).append(request.body["id"])
                return HTTPStatus.NO_CONTENT, None
        return HTTPStatus.NOT_FOUND, None

    def _add(self, kind: str, fields: Json) -> Json:
        number = len(self.objects) + 1
        url = f"{PREFIX}{kind}/{number}/"
        related = {name: f"{url}{name}/" for name in ("survey_spec", "update")}
        item = {**fields, "id": number, "list": kind, "url": url, "related": related}
        item["type"] = "inventory" if kind == "inventories" else kind.removesuffix("s")
        if kind == "projects":
            item |= {"scm_revision": "1", "summary_fields": {}}
        self.objects[number] = item
        return self._shown(item)

    def _shown(self, item: Json) -> Json:
        if item["list"] != "credentials":
            return item
        fields = self.objects[item["credential_type"]]["inputs"]["fields"]
        secret = {field["id"] for field in fields if field.get("secret")}
        inputs = item.get("inputs", {})
        return item | {"inputs": inputs | dict.fromkeys(secret & inputs.keys(), "$encrypted$")}

    def _page(self, items: list[Json]) -> Json:
        return {
            "count": len(items),
            "next": None,
            "results": [self._shown(item) for item in items],
        }


class _Handler(BaseHTTPRequestHandler):
    server: Awx

    def do_GET(self) -> None:
        url = urlsplit(self.path)
        path = tuple(url.path.removeprefix(PREFIX).strip("/").split("/"))
        body = json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        request = Request(self.command, path, dict(parse_qsl(url.query)), body)
        status, reply = self.server.answer(request)
        self.send_response(status)
        self.end_headers()
        if reply is not None:
            self.wfile.write(json.dumps(reply).encode())

    do_POST = do_PATCH = do_GET  # noqa: N815 - the base class looks for these names

    def log_message(self, *_: object) -> None:
        """Suppress the log, because the server records the requests."""
