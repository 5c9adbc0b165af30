"""An issuer on loopback whose tokens and responses a test chooses, including wrong ones. OpenSSL signs the tokens."""

import base64
import contextlib
import hmac
import json
import secrets
import ssl
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self
from urllib.parse import parse_qsl

AUDIENCE = "quorate-test"
DISCOVERY = "/.well-known/openid-configuration"


def encoded(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def openssl(arguments: str, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments.split()], input=data, capture_output=True, check=True).stdout


class Key:
    """A new key pair for an algorithm. `public` is its JSON Web Key."""

    def __init__(self, folder: str, algorithm: str = "ES256") -> None:
        self.algorithm, self.id = algorithm, secrets.token_hex(4)
        self._file, self.public = f"{folder}/{self.id}.key", {"kid": self.id, "alg": algorithm}
        curve = f"P-{algorithm[2:]}"
        kind = {"Ed": "ed25519", "ES": f"EC -pkeyopt ec_paramgen_curve:{curve}"}.get(algorithm[:2], "RSA")
        openssl(f"genpkey -algorithm {kind} -out {self._file}")
        der = openssl(f"pkey -in {self._file} -pubout -outform DER")
        if kind == "RSA":
            self.public |= {"kty": "RSA", "n": encoded(der[-261:-5]), "e": encoded(der[-3:])}
        elif kind == "ed25519":
            self.public |= {"kty": "OKP", "crv": "Ed25519", "x": encoded(der[-32:])}
        else:
            size = int(algorithm[2:]) // 8
            self.public |= {"kty": "EC", "crv": curve, "x": encoded(der[-2 * size : -size]), "y": encoded(der[-size:])}

    def sign(self, algorithm: str, message: bytes) -> bytes:
        digest = f"dgst -sha{algorithm[2:]} -sign {self._file}"
        match algorithm[:2]:
            case "RS":
                return openssl(digest, message)
            case "PS":
                return openssl(f"{digest} -sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest", message)
            case "ES":
                der = openssl(digest, message)
                numbers = der[4 : 4 + der[3]], der[6 + der[3] :]
                return b"".join(int.from_bytes(each).to_bytes(int(algorithm[2:]) // 8) for each in numbers)
            case "Ed":
                with open(f"{self._file}.in", "wb") as file:
                    file.write(message)
                return openssl(f"pkeyutl -sign -rawin -inkey {self._file} -in {file.name}")
            case "HS":
                return hmac.digest(json.dumps(self.public).encode(), message, "sha256")
        return b""


class ScriptedIssuer:
    """Serves inside a `with` block. `responses` replaces the status and the body of a path."""

    # The way in which a client must send its secret.
    method = "client_secret_basic"

    def __init__(self, *keys: Key) -> None:
        self.keys, self.requests = list(keys), list[str]()
        self.responses: dict[str, tuple[int, str]] = {}
        respond, answer = self._respond, self.answer

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.reply(*respond(self.path))

            def do_POST(self) -> None:
                form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
                if login := self.headers["Authorization"]:
                    form["basic_secret"] = base64.b64decode(login.removeprefix("Basic ")).decode().partition(":")[2]
                status, body = answer(self.path, form)
                self.reply(status, json.dumps(body))

            def reply(self, status: int, body: str) -> None:
                self.send_response_only(status)
                self.send_header("Location", "/elsewhere")
                self.send_header("Content-Length", str(len(body.encode())))
                # The client may have given up.
                with contextlib.suppress(ConnectionError):
                    self.end_headers()
                    self.wfile.write(body.encode())

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.port = self._server.server_port
        self.url = f"http://127.0.0.1:{self.port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=[0.1], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _respond(self, path: str) -> tuple[int, str]:
        self.requests.append(path)
        paths = {"jwks_uri": "keys", "device_authorization_endpoint": "device", "token_endpoint": "token"}
        urls = {name: f"{self.url}/{it}" for name, it in (paths | {"revocation_endpoint": "revoke"}).items()}
        discovery = json.dumps({"issuer": self.url, "token_endpoint_auth_methods_supported": [self.method], **urls})
        return self.responses.get(path, (200, discovery if path == DISCOVERY else self.key_set()))

    def answer(self, path: str, form: dict[str, str]) -> tuple[int, dict[str, Any]]:
        """Returns the response to a form, with the password of HTTP Basic as `basic_secret`."""
        return 400, {"error": "invalid_request", "error_description": f"{path} takes no {list(form)}"}

    def use_tls(self, context: ssl.SSLContext, url: str) -> None:
        """Serves with TLS, under a URL that only a proxy knows."""
        self.url, self._server.socket = url, context.wrap_socket(self._server.socket, server_side=True)

    def key_set(self) -> str:
        return json.dumps({"keys": [{"kty": "of the future"}, *(key.public for key in self.keys)]})

    def token(self, key: Key | None = None, header: dict[str, Any] | None = None, **claims: object) -> str:
        """Returns a token of `ann` in the group `shop`. The value `None` removes a claim or a field of the header."""
        key = key or self.keys[0]
        header = {"alg": key.algorithm, "kid": key.id, **(header or {})}
        usual = {"iss": self.url, "aud": AUDIENCE, "sub": "ann", "groups": ["all", "shop"], "exp": time.time() + 3600}
        parts = (
            {name: value for name, value in part.items() if value is not None} for part in (header, usual | claims)
        )
        signed = ".".join(encoded(json.dumps(part).encode()) for part in parts)
        return f"{signed}.{encoded(key.sign(header['alg'], signed.encode()))}"
