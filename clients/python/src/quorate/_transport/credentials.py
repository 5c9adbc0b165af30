"""The token, password and certificates with which a client reaches secured nodes."""

import base64
import codecs
import contextlib
import functools
import os
import pathlib
import re
import ssl
import tempfile
import time
from dataclasses import dataclass, field, replace
from typing import Any, NoReturn

import certifi

from quorate._models.bytes import to_bytes
from quorate._models.errors import InvalidArgumentError, invalid
from quorate._runtime.process import mutex

FILE_BYTES_MAX = 4 * 1024 * 1024
"""Largest file of tokens or certificates. A bundle of all public authorities has about 250 KiB."""
READ_EVERY_S = 1.0
"""Longest time for which a client uses its files without reading them again."""
LOGIN_FILES = ("token_file", "password_file")
TLS_FILES = ("tls_ca", "tls_cert", "tls_key")


@dataclass(frozen=True, slots=True, kw_only=True)
class Credentials:
    """A token or a user with a password, and certificates. A client uses renewed files within a second.

    The files may be UTF-8, or UTF-16 with a byte order mark, and may have any line ending.
    """

    token: str | None = field(default=None, repr=False)
    """The token, for nodes that require one."""
    token_file: str | os.PathLike[str] | None = None
    """A file whose first line is the token."""
    user: str | None = None
    """The user's name, for a login with a password."""
    password: str | None = field(default=None, repr=False)
    password_file: str | os.PathLike[str] | None = None
    """A file whose first line is the password."""
    tls_ca: str | os.PathLike[str] | None = None
    """A PEM file with the authority that signs the nodes' certificates. It replaces the public authorities."""
    tls_cert: str | os.PathLike[str] | None = None
    """A PEM file with the client's certificate, followed by any intermediate certificates."""
    tls_key: str | os.PathLike[str] | None = None
    """A PEM file with the unencrypted private key of `tls_cert`."""

    @property
    def has_tls(self) -> bool:
        """Whether an authority or a certificate is given."""
        return any(getattr(self, name) is not None for name in TLS_FILES)

    @classmethod
    def from_env(cls) -> Credentials:
        """Returns the credentials that `QUORATE_TOKEN_FILE`, `QUORATE_USER`, `QUORATE_PASSWORD_FILE`, `QUORATE_TLS_CA`,
        `QUORATE_TLS_CERT` and `QUORATE_TLS_KEY` name. An empty variable counts as unset.
        """
        return cls(
            token_file=os.environ.get("QUORATE_TOKEN_FILE") or None,
            user=os.environ.get("QUORATE_USER") or None,
            password_file=os.environ.get("QUORATE_PASSWORD_FILE") or None,
            tls_ca=os.environ.get("QUORATE_TLS_CA") or None,
            tls_cert=os.environ.get("QUORATE_TLS_CERT") or None,
            tls_key=os.environ.get("QUORATE_TLS_KEY") or None,
        )


@dataclass(frozen=True, slots=True)
class Identity:
    """The content of a client's credentials at one time."""

    headers: dict[str, str] = field(repr=False)
    tls: ssl.SSLContext | None
    """None without TLS settings."""

    def context(self) -> ssl.SSLContext:
        """Returns the settings for `https://` endpoints."""
        return self.tls or _default_context()


@functools.cache
def _default_context() -> ssl.SSLContext:
    """Loading the public authorities takes longer than a hundred calls, so it waits for the first use of TLS."""
    return tls_context(Credentials())


class CredentialFiles:
    """Follows the files of credentials. While a file is missing or unusable, its last good content stays in use."""

    def __init__(self, credentials: Credentials) -> None:
        named = {name: getattr(credentials, name) for name in LOGIN_FILES + TLS_FILES}
        # A daemon may change its directory.
        paths: dict[str, Any] = {
            name: pathlib.Path(os.fsdecode(path)).absolute() for name, path in named.items() if path
        }
        self._credentials = replace(credentials, **paths)
        self._tls_contents = self._contents(TLS_FILES)
        tls = tls_context(credentials) if credentials.has_tls else None
        self._identity = Identity(authorization_header(credentials), tls)
        self._lock, self._read_at = mutex(), time.monotonic()

    def current(self, age_s_max: float = READ_EVERY_S) -> Identity:
        """Returns the credentials as they were at most this long ago."""
        if time.monotonic() - self._read_at < age_s_max:
            return self._identity
        with self._lock():
            if (now := time.monotonic()) - self._read_at >= age_s_max:
                self._read_at = now
                self._read()
            return self._identity

    def _read(self) -> None:
        with contextlib.suppress(InvalidArgumentError):
            if self._contents(LOGIN_FILES):
                self._identity = replace(self._identity, headers=authorization_header(self._credentials))
        with contextlib.suppress(InvalidArgumentError):
            if (contents := self._contents(TLS_FILES)) and contents != self._tls_contents:
                self._identity = replace(self._identity, tls=tls_context(self._credentials))
                self._tls_contents = contents

    def _contents(self, names: tuple[str, ...]) -> list[bytes]:
        """Returns nothing if a file is empty, or is a pipe, which can be read only once."""
        paths = [path for name in names if (path := getattr(self._credentials, name))]
        contents = [_bytes(path) if os.path.isfile(path) else b"" for path in paths]
        return contents if all(contents) else []


def authorization_header(credentials: Credentials) -> dict[str, str]:
    """Returns the header with the token or the password, if there is one. No error quotes a secret."""
    user, password = credentials.user, credentials.password
    if (user, password, credentials.password_file) == (None, None, None):
        return _token_header(credentials)
    if credentials.token is not None or credentials.token_file is not None:
        advice = "give only one login; in the environment, QUORATE_TOKEN_FILE or QUORATE_USER and QUORATE_PASSWORD_FILE"
        raise invalid("both a token and a user or password are given", advice)
    if credentials.password_file is not None:
        if password is not None:
            raise invalid("both `password` and `password_file` are given", "give only one of them")
        password = _text(credentials.password_file).partition("\n")[0]
    if not user or ":" in user or password is None:
        raise invalid("a login needs a password, and a user's name without a colon", "give both, or use a token")
    return {"authorization": f"Basic {base64.b64encode(to_bytes(f'{user}:{password}')).decode()}"}


def _token_header(credentials: Credentials) -> dict[str, str]:
    token, source = credentials.token, "`token`"
    if credentials.token_file is not None:
        if token is not None:
            raise invalid("both `token` and `token_file` are given", "give only one of them")
        token = _text(credentials.token_file).partition("\n")[0].strip()
        source = f"the first line of {os.fspath(credentials.token_file)!r}"
    if token is None:
        return {}
    if not re.fullmatch(r"[!-~]+", token):
        raise invalid(f"{source} is not a token", "give one word of printable ASCII characters")
    return {"authorization": f"Bearer {token}"}


def tls_context(credentials: Credentials) -> ssl.SSLContext:
    """Returns the TLS settings for `https://` endpoints."""
    if credentials.tls_ca is None:
        context = ssl.create_default_context(cafile=certifi.where())
    else:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        try:
            context.load_verify_locations(cadata=_pem(credentials.tls_ca))
        except (ssl.SSLError, ValueError) as failure:
            detail = f"{os.fspath(credentials.tls_ca)!r} has no certificate in PEM form: {failure}"
            raise invalid(detail, "name the certificate of the nodes' authority") from None
    if credentials.tls_cert is not None and credentials.tls_key is not None:
        _present(context, credentials.tls_cert, credentials.tls_key)
    elif credentials.tls_cert is not None or credentials.tls_key is not None:
        raise invalid("only one of `tls_cert` and `tls_key` is given", "name both the certificate and its key")
    return context


def _present(context: ssl.SSLContext, certificate: str | os.PathLike[str], key: str | os.PathLike[str]) -> None:
    """Adds the client's certificate to the settings."""

    def refuse_password() -> NoReturn:
        # OpenSSL would otherwise prompt on the terminal.
        raise invalid(f"the key {os.fspath(key)!r} is encrypted", "decrypt it with `openssl pkey`")

    texts = [_pem(certificate), _pem(key)]
    try:
        if [text.encode() for text in texts] == [_bytes(certificate), _bytes(key)]:
            context.load_cert_chain(certificate, key, refuse_password)
            return
        # `ssl` reads a key only from a file, so another spelling needs a copy. Only this user can open the directory.
        with tempfile.TemporaryDirectory() as directory:
            copy = pathlib.Path(directory, "client.pem")
            copy.write_text("\n".join(texts), encoding="ascii")
            context.load_cert_chain(copy, password=refuse_password)
    except OSError as failure:
        detail = f"the certificate {os.fspath(certificate)!r} cannot be used with the key {os.fspath(key)!r}: {failure}"
        raise invalid(detail, "name a certificate and its own key, both in PEM form") from None


def _pem(path: str | os.PathLike[str]) -> str:
    """Returns the ASCII part of a file, since `ssl` accepts nothing else. Other characters are comments or marks."""
    return _text(path).encode("ascii", "ignore").decode()


def _text(path: str | os.PathLike[str]) -> str:
    """Returns the text of a file without a byte order mark, and with LF as its line ending."""
    content = _bytes(path)
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = content.decode("utf-16" if is_utf16 else "utf-8-sig", "replace")
    if "\0" in text:
        detail = f"{os.fspath(path)!r} is binary, UTF-32, or UTF-16 without a byte order mark"
        raise invalid(detail, "save the file as UTF-8 text")
    return re.sub(r"\r\n?", "\n", text)


def _bytes(path: str | os.PathLike[str]) -> bytes:
    try:
        with open(path, "rb") as file:
            content = file.read(FILE_BYTES_MAX + 1)
    except OSError as failure:
        raise invalid(f"{os.fspath(path)!r} cannot be read: {failure.strerror}", "name a readable file") from None
    if len(content) > FILE_BYTES_MAX:
        raise invalid(f"{os.fspath(path)!r} is larger than {FILE_BYTES_MAX} bytes", "name another file")
    return content
