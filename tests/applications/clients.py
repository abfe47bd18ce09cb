"""Each application's own HTTP interface: `log_in` once, `write` a text, `read` all texts.

A call that the application does not acknowledge raises one of `FAILURES`.
"""

import json
import time
from base64 import b64encode
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from urllib.parse import quote, urlencode

PASSWORD = "of-the-administrator"


class NotAcknowledged(Exception):
    """The application answered with an error."""


FAILURES = (NotAcknowledged, HTTPException, OSError)


class Client:
    """JSON over HTTP, with a connection for each request."""

    name: str  # the name of the application's folder
    container_port: int
    front_page: str

    def __init__(self):
        self.host, self.port = "127.0.0.1", 0
        self.headers = {}

    def answers(self):
        try:
            self.request("GET", self.front_page)
        except FAILURES:
            return False
        return True

    def request(self, method, path, body=None):
        return json.loads(self.fetch(method, path, body))

    def fetch(self, method, path, body=None):
        connection = HTTPConnection(self.host, self.port, timeout=60)
        try:
            connection.request(method, path, body, self.headers)
            response = connection.getresponse()
            text = response.read().decode()
        finally:
            connection.close()
        if response.status >= 300:
            raise NotAcknowledged(f"{response.status} {text[:120]}")
        return text


class Miniflux(Client):
    """A write is a new category of feeds."""

    name, container_port, front_page = "miniflux", 8080, "/manifest.json"

    def log_in(self):
        self.headers = {"Authorization": f"Basic {b64encode(f'admin:{PASSWORD}'.encode()).decode()}"}

    def write(self, text):
        self.request("POST", "/v1/categories", json.dumps({"title": text}))

    def read(self):
        return {category["title"] for category in self.request("GET", "/v1/categories")}


class Gitea(Client):
    """A write is an upload to a release: a row with the text as its name, and a file with lines of that text."""

    name, container_port, front_page = "gitea", 3000, "/api/healthz"
    _RELEASES = "/api/v1/repos/owner/shop/releases"

    def __init__(self, uploads):
        """`uploads` gets the time at which each text was acknowledged."""
        super().__init__()
        self._uploads = uploads

    def log_in(self):
        basic = b64encode(f"owner:{PASSWORD}".encode()).decode()
        self.headers = {"Authorization": f"Basic {basic}", "Content-Type": "application/json"}
        self.request("POST", "/api/v1/user/repos", json.dumps({"name": "shop", "auto_init": True}))
        self.request("POST", self._RELEASES, json.dumps({"tag_name": "v1"}))
        token = self.request("POST", "/api/v1/users/owner/tokens", json.dumps({"name": "test", "scopes": ["all"]}))
        self.headers = {"Authorization": f"token {token['sha1']}", "Content-Type": "application/octet-stream"}

    def write(self, text):
        self.request("POST", f"{self._RELEASES}/1/assets?name={quote(text)}", self._content(text))
        self._uploads[text] = time.time()

    def listed(self):
        return {upload["name"] for upload in self.request("GET", f"{self._RELEASES}/1/assets")}

    def read(self):
        """The uploads that open with their content."""
        texts = set()
        for upload in self.request("GET", f"{self._RELEASES}/1/assets"):
            with suppress(NotAcknowledged):
                if self.fetch("GET", f"/attachments/{upload['uuid']}") == self._content(upload["name"]):
                    texts.add(upload["name"])
        return texts

    def _content(self, text):
        return f"{text}\n" * 200


class MediaWiki(Client):
    """A write is a new page, by a visitor without an account."""

    name, container_port, front_page = "mediawiki", 80, "/mediawiki/api.php?action=query&format=json"

    def log_in(self):
        self.headers = {"Content-Type": "application/x-www-form-urlencoded"}
        self._token = self._api(action="query", meta="tokens")["query"]["tokens"]["csrftoken"]

    def write(self, text):
        edit = self._api(action="edit", title=text, text=text, token=self._token)["edit"]
        if edit["result"] != "Success":
            raise NotAcknowledged(edit)

    def read(self):
        query = {"action": "query", "generator": "allpages", "prop": "revisions", "rvprop": "content", "gaplimit": 50}
        texts, answer = set(), {"continue": {}}
        while "continue" in answer:
            answer = self._api(**query, **answer["continue"], rvslots="main")
            texts |= {page["revisions"][0]["slots"]["main"]["content"] for page in answer["query"]["pages"]}
        return texts

    def _api(self, **fields):
        """MediaWiki returns errors with HTTP status 200."""
        answer = self.request("POST", "/mediawiki/api.php", urlencode({"format": "json", "formatversion": 2, **fields}))
        if "error" in answer:
            raise NotAcknowledged(answer["error"]["code"])
        return answer


class Synapse(Client):
    """A write is a message in a room."""

    name, container_port, front_page = "synapse", 8008, "/_matrix/client/versions"

    def log_in(self):
        account = {"username": "admin", "password": PASSWORD, "auth": {"type": "m.login.dummy"}}
        token = self.request("POST", "/_matrix/client/v3/register", json.dumps(account))["access_token"]
        self.headers = {"Authorization": f"Bearer {token}"}
        room = self.request("POST", "/_matrix/client/v3/createRoom", "{}")["room_id"]
        self._room = f"/_matrix/client/v3/rooms/{quote(room)}"

    def write(self, text):
        message = {"msgtype": "m.text", "body": text}
        self.request("PUT", f"{self._room}/send/m.room.message/{quote(text)}", json.dumps(message))

    def read(self):
        query, texts = {"dir": "f", "limit": 500}, set()
        while True:
            page = self.request("GET", f"{self._room}/messages?{urlencode(query)}")
            texts |= {event["content"]["body"] for event in page["chunk"] if event["type"] == "m.room.message"}
            if "end" not in page:
                return texts
            query["from"] = page["end"]
