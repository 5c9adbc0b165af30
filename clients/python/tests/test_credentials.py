"""Tokens and certificates, against a node that requires both."""

import asyncio
import pathlib
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, replace

import pytest
from conftest import binary
from harness.cluster import wait_until
from harness.ports import reserve_port

from quorate import AsyncClient, Client, Credentials, InvalidArgumentError, QuorateError, UnauthenticatedError

WORD = "5f1c0a77e2"
VARIABLES = {
    "QUORATE_TOKEN_FILE": "token",
    "QUORATE_TLS_CA": "ca.pem",
    "QUORATE_TLS_CERT": "app.pem",
    "QUORATE_TLS_KEY": "app.key",
}


@dataclass(frozen=True)
class SecuredNode:
    """A running node, and the directory with its files."""

    url: str
    directory: pathlib.Path

    @property
    def credentials(self) -> Credentials:
        return credentials_in(self.directory)


def credentials_in(directory: pathlib.Path) -> Credentials:
    token_file, tls_ca, tls_cert, tls_key = (directory / name for name in VARIABLES.values())
    return Credentials(token_file=token_file, tls_ca=tls_ca, tls_cert=tls_cert, tls_key=tls_key)


def openssl(directory: pathlib.Path, line: str) -> None:
    command = ["openssl", *line.split()]
    subprocess.run(command, cwd=directory, check=True, capture_output=True, timeout=60)


def failure_of(url: str, credentials: Credentials) -> QuorateError | None:
    try:
        with Client(url, credentials=credentials, deadline_s=1) as client:
            client.keyspace().get("none")
    except QuorateError as error:
        return error
    return None


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SecuredNode]:
    directory, port = tmp_path_factory.mktemp("secured"), reserve_port()
    new = "req -x509 -newkey ed25519 -noenc -days 2"
    openssl(directory, f"{new} -subj /CN=authority -keyout ca.key -out ca.pem")
    for name in ("node", "app"):
        extensions = "-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1"
        signed = f"-CA ca.pem -CAkey ca.key {extensions}"
        openssl(directory, f"{new} -subj /CN={name} -keyout {name}.key -out {name}.pem {signed}")
    (directory / "token").write_text(f"{WORD}\nanother\n")
    (directory / "node.toml").write_text(f"""
        cluster = "00112233445566778899aabbccddeeff"
        node = 0
        data_dir = "{directory}/data"
        http = "127.0.0.1:{port}"
        http_tokens_file = "{directory}/token"
        [http_tls]
        certificate = "{directory}/node.pem"
        key = "{directory}/node.key"
        client_authority = "{directory}/ca.pem"
        client_certificates = "required"
    """)
    secured = SecuredNode(f"https://127.0.0.1:{port}", directory)
    with subprocess.Popen([binary(), "server", "--config", directory / "node.toml"]) as process:
        try:
            wait_until("the node serves", lambda: failure_of(secured.url, secured.credentials) is None)
            yield secured
        finally:
            process.terminate()


def test_calls_and_watches_carry_the_credentials(node: SecuredNode) -> None:
    with Client(node.url, credentials=replace(node.credentials, token_file=None, token=WORD)) as client:
        revision = client.keyspace().put("greeting", "hello").revision
        for change in client.keyspace().watch("greeting", from_revision=revision):
            assert change.revision == revision
            break

    async def read() -> str | None:
        async with AsyncClient(node.url, credentials=node.credentials) as client:
            return (await client.keyspace().get("greeting")).text

    assert asyncio.run(read()) == "hello"


def test_large_values_pass_tls_also_to_a_slow_reader(node: SecuredNode) -> None:
    values = [bytes([number]) * 900_000 for number in range(4)]

    async def work() -> None:
        async with AsyncClient(node.url, credentials=node.credentials) as client:
            keys = client.keyspace()
            changes = aiter(keys.watch("large", from_revision=(await keys.put("large", "")).revision))
            await anext(changes)
            for value in values:
                await keys.put("large", value)
                assert (await keys.get("large")).value == value
            for value in values:
                (event,) = (await anext(changes)).events
                assert event.now is not None
                assert event.now.value == value

    asyncio.run(work())
    with Client(node.url, credentials=node.credentials) as client:
        client.keyspace().put("large", values[1])
        assert client.keyspace().get("large").value == values[1]


def test_the_environment_applies_unless_credentials_are_given(
    node: SecuredNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    for variable, name in VARIABLES.items():
        monkeypatch.setenv(variable, str(node.directory / name))
    with Client(node.url) as client:
        assert client.keyspace().put("from", "the environment").revision
    assert isinstance(failure_of(node.url, replace(node.credentials, token_file=None)), UnauthenticatedError)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize("ending", ["\n", "\r\n", "\r"])
def test_files_may_have_a_mark_and_any_line_ending(
    node: SecuredNode, tmp_path: pathlib.Path, encoding: str, ending: str
) -> None:
    for name in VARIABLES.values():
        text = "\ufeff" + (node.directory / name).read_text().replace("\n", ending)
        (tmp_path / name).write_bytes(text.encode(encoding))
    assert failure_of(node.url, credentials_in(tmp_path)) is None


def test_renewed_files_are_used_within_a_call(node: SecuredNode, tmp_path: pathlib.Path) -> None:
    openssl(tmp_path, "req -x509 -newkey ed25519 -nodes -subj /CN=other -keyout app.key -out ca.pem")
    shutil.copy(tmp_path / "ca.pem", tmp_path / VARIABLES["QUORATE_TLS_CERT"])
    (tmp_path / VARIABLES["QUORATE_TOKEN_FILE"]).write_text("expired")
    with Client(node.url, credentials=credentials_in(tmp_path)) as client:
        for name in VARIABLES.values():
            shutil.copy(node.directory / name, tmp_path)
        assert not client.keyspace().get("none").exists


def test_a_wrong_token_is_not_retried(node: SecuredNode) -> None:
    error = failure_of(node.url, replace(node.credentials, token_file=None, token=WORD[::-1]))
    assert isinstance(error, UnauthenticatedError)
    assert (error.applied, error.problem.attempts) == ("not_applied", 1)


def test_an_unknown_authority_is_named(node: SecuredNode) -> None:
    error = failure_of(node.url, replace(node.credentials, tls_ca=None))
    assert error is not None
    assert "tls_ca" in error.next_step


def test_a_missing_certificate_is_an_error_of_the_client(node: SecuredNode) -> None:
    anonymous = replace(node.credentials, tls_cert=None, tls_key=None)
    assert failure_of(node.url, anonymous) is not None

    async def read() -> None:
        async with AsyncClient(node.url, credentials=anonymous, deadline_s=1) as client:
            await client.keyspace().get("none")

    with pytest.raises(QuorateError):
        asyncio.run(read())


def test_unusable_credentials_are_refused_with_the_cause(node: SecuredNode, tmp_path: pathlib.Path) -> None:
    openssl(tmp_path, f"pkey -in {node.directory}/app.key -aes128 -passout pass:word -out locked.key")
    (tmp_path / "wide").write_bytes(WORD.encode("utf-16-le"))
    good = node.credentials
    for credentials, cause in [
        (replace(good, token=WORD), "both"),
        (replace(good, user="ann", password=WORD), "QUORATE_TOKEN_FILE or QUORATE_USER and QUORATE_PASSWORD_FILE"),
        (Credentials(token=f"{WORD}\r\nx-other: 1"), "is not a token"),
        (replace(good, token_file=tmp_path / "none"), "cannot be read"),
        (replace(good, token_file=tmp_path / "wide"), "UTF-16 without"),
        (replace(good, tls_ca=good.token_file), "has no certificate"),
        (replace(good, tls_key=None), "only one of"),
        (replace(good, tls_key=node.directory / "node.key"), "cannot be used with the key"),
        (replace(good, tls_key=tmp_path / "locked.key"), "is encrypted"),
    ]:
        with pytest.raises(InvalidArgumentError, match=cause) as refused:
            Client(node.url, credentials=credentials)
        assert WORD not in f"{refused.value} {credentials!r}"
