"""A server that plays the Hugging Face hub. It counts its requests, and can be down or limit their rate.

Like the hub, it redirects requests for large files, announces them as Xet files, and pages its trees.
It describes a gated repository to everybody, and hides the hashes of large files from callers that may not read them.
"""

import collections
import hashlib
import http.server
import itertools
import json
import re
import threading
import urllib.parse

LARGE_BYTES_MIN = 100_000
PAGE_ROWS = 1000
EXPANDED_PAGE_ROWS = 50
ROUTE = re.compile(r"/(api/)?(?:(models|datasets|kernels|spaces)/)?((?:[^/]+/)??[^/]+)"
                   r"(?:/(resolve|revision|tree|paths-info|refs|auth-check)(?:/([^/]+)(?:/(.*))?)?)?")


class Refusal(Exception):
    pass


def row(path, body):
    entry = {"type": "file", "oid": hashlib.sha1(b"blob %d\0" % len(body) + body).hexdigest(), "size": len(body), "path": path}
    if len(body) >= LARGE_BYTES_MIN:
        entry |= {"lfs": {"oid": hashlib.sha256(body).hexdigest(), "size": len(body), "pointerSize": 134}, "xetHash": "ab" * 32}
    return entry


def shown(entry, may_read):
    if may_read or "lfs" not in entry:
        return entry
    return entry | {"lfs": entry["lfs"] | {"oid": "*" * 64}, "xetHash": "*" * 64}


def is_set(query, name):
    return query.get(name, [""])[0].lower() in ("true", "1")


def sibling(entry):
    large = {"lfs": {"sha256": entry["lfs"]["oid"], "size": entry["size"], "pointerSize": 134}} if "lfs" in entry else {}
    return {"rfilename": entry["path"], "size": entry["size"], "blobId": entry["oid"], **large}


class Repository:
    """With `tokens`, only those may read it. It is then gated, or else `private`."""

    def __init__(self, name, tokens=None, private=False):
        self.name, self.tokens, self.private, self.branches, self.commits = name, tokens, private, {}, {}
        # Only `expand` shows the facts.
        self.facts, self.numbers = {}, itertools.count()

    def commit(self, files, branch="main"):
        sha = hashlib.sha1(f"{self.name} {next(self.numbers)}".encode()).hexdigest()
        self.commits[sha] = {path: (row(path, body), body) for path, body in files.items()}
        self.branches[branch] = sha
        return sha

    def squash(self, files, branch="main"):
        """Replaces the commit of a branch, which the hub then does not know."""
        del self.commits[self.branches[branch]]
        return self.commit(files, branch)

    def info(self, sha, may_read):
        siblings = [sibling(shown(entry, may_read)) for entry, _ in self.commits[sha].values()]
        gated = "manual" if self.tokens is not None and not self.private else False
        return {"id": self.name, "sha": sha, "private": self.private, "gated": gated, "siblings": siblings, "tags": []}

    def tree(self, sha, may_read):
        parents = {path[:at] for path in self.commits[sha] for at, letter in enumerate(path) if letter == "/"}
        directories = [{"type": "directory", "oid": "0" * 40, "size": 0, "path": path} for path in sorted(parents)]
        return directories + [shown(entry, may_read) for entry, _ in self.commits[sha].values()]


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def log_message(self, *_):
        pass

    def reply(self, status, body=b"", **fields):
        body = body if isinstance(body, bytes) else json.dumps(body).encode()
        self.send_response(status)
        for name, value in {"Content-Length": len(body), **fields}.items():
            self.send_header(name.replace("_", "-"), str(value))
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def do_GET(self):
        hub, (path, _, query) = self.server, self.path.partition("?")
        query = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode() or query
        with hub.lock:
            hub.requests.append(path)
        try:
            if hub.failure == "down":
                self.close_connection = True
            elif hub.failure:
                self.reply(hub.failure, Retry_After=30, RateLimit='"api";r=0;t=30')
            elif (token := self.headers.get("Authorization", "").removeprefix("Bearer ")) in hub.limited:
                self.reply(429, RateLimit='"api";r=0;t=200')
            elif "expand=" in query and not hub.knows_expand:
                self.reply(404)
            elif path == "/api/whoami-v2":
                auth = {"type": "access_token", "accessToken": {"displayName": "a token", "role": "read"}}
                account = {"type": "user", "name": hub.accounts.get(token), "email": "private", "orgs": [], "auth": auth}
                self.reply(*((200, account) if token in hub.accounts else (401,)))
            elif path.startswith("/storage/"):
                self.send_file(*hub.signed[path])
            else:
                self.answer(path, urllib.parse.parse_qs(query))
        except Refusal as refusal:
            self.reply(refusal.args[0], X_Error_Code=refusal.args[1], X_Error_Message=refusal.args[1])

    do_HEAD = do_POST = do_GET

    def answer(self, path, query):
        _, kind, name, verb, revision, inner = (urllib.parse.unquote(part or "") for part in ROUTE.fullmatch(path).groups())
        token = self.headers.get("Authorization", "").removeprefix("Bearer ")
        repository = self.server.repositories.get((kind or "models", name))
        may_read = repository and (repository.tokens is None or token in repository.tokens)
        if not repository or (repository.private and not may_read):
            raise Refusal(404 if token else 401, "RepoNotFound")
        if not may_read and verb in ("resolve", "auth-check"):
            raise Refusal(403 if token else 401, "GatedRepo")
        sha = repository.branches.get(revision or "main", revision)
        if sha not in repository.commits:
            raise Refusal(404, "RevisionNotFound")
        if verb == "resolve":
            self.resolve(repository, sha, inner)
        elif verb in ("tree", "paths-info"):
            last = {"id": sha, "title": "Add files", "date": "2025-03-04T05:06:07.000Z"}
            rows = [entry | ({"lastCommit": last} if is_set(query, "expand") else {}) for entry in repository.tree(sha, may_read)]
            if verb == "tree":
                self.send_page(path, query, inner, rows)
            else:
                self.reply(200, [entry for entry in rows if entry["path"] in query.get("paths", [])])
        elif verb == "refs":
            branches = [{"name": name, "ref": f"refs/heads/{name}", "targetCommit": to} for name, to in repository.branches.items()]
            self.reply(200, {"branches": branches, "tags": [], "converts": [], "pullRequests": []})
        elif "expand" in query:
            known = {"downloads": 0, "likes": 0, "lastModified": "2025-03-04T05:06:07.000Z", "pipeline_tag": None, **repository.facts,
                     **repository.info(sha, may_read)}
            if not known.keys() >= set(query["expand"]):
                return self.reply(400, X_Error_Message="Invalid option for expand")
            self.reply(200, {name: known[name] for name in ("id", *query["expand"])})
        else:
            scans = {"securityRepoStatus": {"scansDone": True}} if is_set(query, "securityStatus") else {}
            self.reply(200, repository.info(sha, may_read) | scans)

    def send_page(self, path, query, directory, rows):
        prefix = directory and directory + "/"
        rows = [entry for entry in rows if entry["path"].startswith(prefix)
                and (is_set(query, "recursive") or "/" not in entry["path"][len(prefix):])]
        if directory and not rows:
            raise Refusal(404, "EntryNotFound")
        [first], [limit] = query.get("cursor", [0]), query.get("limit", [EXPANDED_PAGE_ROWS if is_set(query, "expand") else PAGE_ROWS])
        end = int(first) + int(limit)
        link = f'<{self.server.url}{path}?{urllib.parse.urlencode(query | {"cursor": [end]}, doseq=True)}>; rel="next"'
        self.reply(200, rows[int(first):end], **({"Link": link} if end < len(rows) else {}))

    def resolve(self, repository, sha, path):
        if path not in repository.commits[sha]:
            raise Refusal(404, "EntryNotFound")
        entry, body = repository.commits[sha][path]
        if "lfs" not in entry:
            return self.send_file(path, body, X_Repo_Commit=sha, ETag=f'"{entry["oid"]}"')
        oid = entry["lfs"]["oid"]
        self.server.signed[f"/storage/{oid}"] = path, body
        self.reply(302, Location=f"{self.server.url}/storage/{oid}", X_Repo_Commit=sha, X_Linked_Etag=f'"{oid}"',
                   X_Linked_Size=len(body), X_Xet_Hash=entry["xetHash"], Link=f'<{self.server.url}/xet>; rel="xet-auth"')

    def send_file(self, path, body, **fields):
        status = 200
        if asked := re.fullmatch(r"bytes=(\d+)-(\d*)", self.headers.get("Range", "")):
            first, end = int(asked[1]), min(len(body), int(asked[2] or len(body)) + 1)
            if first >= len(body):
                return self.reply(416, Content_Range=f"bytes */{len(body)}")
            status, fields["Content_Range"], body = 206, f"bytes {first}-{end - 1}/{len(body)}", body[first:end]
        with self.server.lock:
            self.server.sent[path] += len(body)
        self.reply(status, body, **fields)


class Hub(http.server.ThreadingHTTPServer):
    """`failure` is "down", or the status of every answer. `sent` has the bytes of each file by its path.

    `accounts` has the names of users by their tokens, and `limited` the tokens that have reached their limit.
    """

    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), Handler)
        self.url, self.lock, self.failure = f"http://127.0.0.1:{self.server_port}", threading.Lock(), None
        self.repositories, self.signed, self.accounts, self.limited, self.knows_expand = {}, {}, {}, set(), True
        self.reset()
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def handle_error(self, *_):
        """A node closes a connection whose bytes it does not need."""

    def reset(self):
        self.requests, self.sent = [], collections.Counter()

    def add(self, name, files, kind="models", **options):
        repository = self.repositories[kind, name] = Repository(name, **options)
        repository.commit(files)
        return repository

    def name_in(self, *nodes, token=None):
        """Makes this hub an origin of nodes that have not started yet."""
        for node in nodes:
            with node.config.open("a") as config:
                config.write(f'[[origins]]\nprovider = "hf"\nendpoint = "{self.url}"\n' + (f'token = "{token}"\n' if token else ""))
