"""An issuer on loopback whose tokens and responses a test chooses, including wrong ones. OpenSSL signs the tokens."""

import base64
import hmac
import json
import secrets
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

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

    def __init__(self, *keys: Key) -> None:
        self.keys, self.requests = list(keys), list[str]()
        self.responses: dict[str, tuple[int, str]] = {}
        respond = self._respond

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                status, body = respond(self.path)
                self.send_response_only(status)
                self.send_header("Location", "/elsewhere")
                self.end_headers()
                self.wfile.write(body.encode())

        self._server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=[0.1], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._server.shutdown()
        self._server.server_close()

    def _respond(self, path: str) -> tuple[int, str]:
        self.requests.append(path)
        discovery = json.dumps({"issuer": self.url, "jwks_uri": f"{self.url}/keys"})
        return self.responses.get(path, (200, discovery if path == DISCOVERY else self.key_set()))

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
