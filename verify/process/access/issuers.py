#!/usr/bin/env python3
"""Tests the logins of an issuer's tokens at all four APIs, with a scripted issuer. It needs only OpenSSL.

usage: access/issuers.py BINARY [--only PART...]
"""

import argparse
import contextlib
import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path
from random import Random
from typing import Any

from fixture import Login, add_redis_user, with_users
from scripted_issuer import AUDIENCE, DISCOVERY, Key, ScriptedIssuer

# isort: split
import harness
from harness import programs
from harness.api_clients import (
    SASL_AUTHENTICATE,
    SASL_HANDSHAKE,
    WAIT_S,
    HttpResponse,
    KafkaConnection,
    b64,
    kafka_bytes,
    kafka_fields,
    key_path,
)
from harness.cluster import Cluster, wait_until
from harness.node_apis import authorization

ADD = f"issuer add corp --audience {AUDIENCE} --url"
BINDING = "shop --issuer corp --claim groups=shop"
RANGE = {"key": b64("shop/a")}
COGNITO: dict[str, Any] = {"token_use": "access"}
# Life of a token whose expiry the test awaits.
SHORT_S = 8


def cli(cluster: Cluster, line: str) -> str:
    return cluster.cli(*line.split(), "--timeout-ms=30000")


def fails(cluster: Cluster, line: str, words: str) -> str:
    ran = cluster.run(*line.split())
    assert ran.returncode != 0 and words in ran.stderr, f"{line} must fail with {words!r}: {ran}"
    return ran.stderr


@contextlib.contextmanager
def trusting(
    options: argparse.Namespace, folder: str, algorithm: str = "ES256", **settings: Any
) -> Iterator[tuple[Cluster, ScriptedIssuer]]:
    """A cluster in which the group `shop` of the issuer `corp` may use the keys `shop/…`."""
    with ScriptedIssuer(Key(folder, algorithm)) as issuer, with_users(options.binary, folder, **settings) as cluster:
        cli(cluster, f"{ADD} {issuer.url}")
        cli(cluster, "role grant shop read,write --all-keyspaces --prefix shop/")
        cli(cluster, f"role bind {BINDING}")
        yield cluster, issuer
        for text in cli(cluster, "audit --json"), *map(cluster.log, range(cluster.nodes)):
            assert not re.search(r"eyJ[\w-]+\.eyJ", text), "a log has a token"


def whoami(cluster: Cluster, token: str, node: int = 0) -> HttpResponse:
    return cluster.http(Login("", token), "GET", "/v1/whoami", node=node)


def oauthbearer(connection: KafkaConnection, token: str) -> int | str:
    """Returns the session's lifetime in milliseconds, or the text of the refusal."""
    assert connection.ask(SASL_HANDSHAKE, 1, kafka_fields("OAUTHBEARER"))[:2] == b"\0\0"
    response = connection.ask(SASL_AUTHENTICATE, 1, kafka_bytes(f"n,,\1auth=Bearer {token}\1\1".encode()))
    assert response[:2] == b"\0\0", response
    if b'{"status":"invalid_token"}' not in response:
        return int.from_bytes(response[-8:])
    response = connection.ask(SASL_AUTHENTICATE, 1, kafka_bytes(b"\1"))
    assert int.from_bytes(response[:2]) == 58, response
    return response.decode(errors="replace")


def etcd_session(cluster: Cluster, token: str) -> Login:
    return Login("", cluster.etcd(None, "auth/authenticate", {"name": "any", "password": token}).json()["token"])


def apis(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        login = Login("admin", issuer.token(padding="x" * 11_972))
        assert 16_100 < len(login.token) <= 16_384
        identity = whoami(cluster, login.token).json()
        assert (identity["user"], identity["roles"], len(identity["grants"])) == ("corp:ann", ["shop"], 2), identity
        session, redis = etcd_session(cluster, login.token), cluster.redis(login)
        for key, is_allowed in ("shop/a", True), ("zoo/a", False):
            assert cluster.http(login, "PUT", key_path(key), b"1").status == (201 if is_allowed else 403)
            assert cluster.etcd(session, "kv/range", {"key": b64(key)}).status == (200 if is_allowed else 403)
            assert redis.one("SET", key, "2").startswith("OK" if is_allowed else "NOPERM")
            permission = {"action": "read", "keyspace": "default", "name": key}
            assert (
                cluster.http(login, "POST", "/v1/access/check", {"permission": permission}).json()["allowed"]
                == is_allowed
            )
        cluster.kafka(login).close()
        kafka, wrong = cluster.kafka(None), issuer.token(aud="other")
        assert 3_000_000 < int(oauthbearer(kafka, login.token)) <= 3_601_000
        assert "cannot change its subject" in str(oauthbearer(kafka, issuer.token(sub="bob")))
        assert cluster.root and oauthbearer(cluster.kafka(None), cluster.root.token) == 0
        assert "`aud`" in str(oauthbearer(cluster.kafka(None), wrong))
        assert "limit is 16384" in str(oauthbearer(cluster.kafka(None), issuer.token(padding="x" * 20_000)))
        assert re.match("WRONGPASS .*`aud`", redis.one("AUTH", wrong))
        assert cluster.etcd(Login("", wrong), "kv/range", RANGE).status == 401
        fails(cluster, f"issuer check --token-file {cluster.token_file(Login('wrong', wrong))}", "`audience` failed")
        wait_until(
            "audit records", lambda: all(map(cli(cluster, "audit").__contains__, ["corp:ann", "`aud`"])), every=1
        )
    return "a token of 16 KiB has its roles at four APIs"


def tokens(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder, "RS256") as (cluster, issuer), ScriptedIssuer(Key(folder)) as other:
        cli(cluster, f"issuer add other --audience {AUDIENCE} --url {other.url}")
        cli(cluster, "role bind shop --issuer corp --claim email=ann@example.com")
        cli(cluster, "role bind shop --issuer corp --claim /realm/roles=clerk --claim level=3")
        cli(cluster, "role bind shop --issuer corp --claim scope=shop.write")
        any_rsa, token, now = Key(folder, "RS256"), issuer.token, time.time()
        del any_rsa.public["alg"]
        issuer.keys += [any_rsa, *(Key(folder, algorithm) for algorithm in ("ES256", "ES384", "EdDSA"))]
        good = [token(key) for key in issuer.keys]
        good += [token(any_rsa, {"alg": name}) for name in ("RS384", "RS512", "PS256", "PS384", "PS512")]
        good += [token(any_rsa, {"kid": None}), token(aud=["other", AUDIENCE]), token(nbf=now + 50)]
        good += [token(groups=None, scope="openid shop.write"), token(aud=None, client_id=AUDIENCE, **COGNITO)]
        good += [token(groups=None, email="ann@example.com", email_verified=True)]
        good += [token(groups=None, realm={"roles": ["clerk"]}, level=3), token(), token(header={"gty": ["a"]})]
        for number, text in enumerate(good):
            assert (response := whoami(cluster, text)).status == 200, (number, response)
        bad = {
            "another issuer's key": ("key", token(other.keys[0], {"jku": f"{other.url}/named"})),
            "another audience": ("audience", token(aud="other")),
            "another algorithm than its key": ("algorithm", token(header={"alg": "PS256"})),
            "no binding": ("binding", token(groups=["shopping"])),
            "another issuer's binding": ("binding", other.token()),
            "half a binding": ("binding", token(groups=None, level=3)),
            "an unverified address": ("binding", token(groups=None, email="ann@example.com")),
            "no audience": ("audience", token(aud=None)),
            "another client": ("audience", token(aud=None, client_id="other", **COGNITO)),
            "a client beside another audience": (
                "audience",
                token(aud="other", client_id=AUDIENCE, **COGNITO),
            ),
            "a client, but not of Cognito": ("audience", token(aud=None, client_id=AUDIENCE)),
            "a longer scope": ("binding", token(groups=None, scope="openid shop.writer")),
            "spaces in another claim": ("binding", token(groups="all shop")),
            "an empty audience": ("audience", token(aud=[])),
            "a number as its audience": ("audience", token(aud=7)),
            "an object as its audience": ("audience", token(aud={AUDIENCE: AUDIENCE})),
            "a nested audience": ("audience", token(aud=[[AUDIENCE]])),
            "a longer audience": ("audience", token(aud=f"{AUDIENCE} other")),
            "a client beside an empty audience": ("audience", token(aud=[], client_id=AUDIENCE, **COGNITO)),
            "no signature": ("algorithm", token(header={"alg": "none"})),
            "an HMAC": ("algorithm", token(header={"alg": "HS256"})),
            "a cached signature": ("signature", f"{token(sub='bob').rpartition('.')[0]}.{good[-1].split('.')[2]}"),
            "an unknown issuer": ("issuer", token(iss=f"{other.url}/named")),
            "no expiry": ("claims", token(exp=None)),
            "no subject": ("claims", token(sub=None)),
            "a line break in its subject": ("claims", token(sub="a\nb")),
            "a text as its start": ("claims", token(nbf="soon")),
            "a past expiry": ("expiry", token(exp=now - 5)),
            "a later start": ("start", token(nbf=now + 1800)),
            "a distant expiry": ("lifetime", token(exp=1e300)),
            "a long past": ("lifetime", token(iat=now - 25 * 3600)),
            "a critical extension": ("form", token(header={"crit": ["x"], "x": "1"})),
            "no JSON": ("form", "eyJ.a.b"),
            "17 KiB": ("size", token(padding="x" * 12_600)),
        }
        for fault, (check, text) in bad.items():
            response = whoami(cluster, text)
            assert response.status == 401, f"a token with {fault} logs in: {response}"
            failed = cluster.http(Login("", text), "GET", "/v1/login/check").json()["failed"]
            assert (failed["check"], failed["next_step"]) == (check, response.json()["next_step"]), (fault, failed)
        assert set(other.requests) == {DISCOVERY, "/keys"}, "an address in a token was fetched"
    return f"{len(good)} tokens log in, and {len(bad)} fail the expected check"


def expiry(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        lasting, end = issuer.token(), time.time() + SHORT_S
        short, session = Login("", issuer.token(exp=end)), etcd_session(cluster, issuer.token(exp=end, jti="etcd"))
        watcher = HTTPConnection(*cluster.http_address(), timeout=WAIT_S)
        watcher.request("GET", "/v1/keyspaces/default/watch?prefix=shop/", headers=authorization(short))
        watch = watcher.getresponse()
        redis, renewed_redis = cluster.redis(short), cluster.redis(short)
        kafka, renewed_kafka = cluster.kafka(short), cluster.kafka(short)
        assert renewed_redis.one("AUTH", lasting) == "OK" and int(oauthbearer(renewed_kafka, lasting)) > 0
        assert cluster.etcd(session, "kv/range", RANGE).status == 200
        wait_until("the expiry", lambda: time.time() > end + 1)
        assert whoami(cluster, short.token).status == 401, "an expired token logs in"
        assert cluster.etcd(session, "kv/range", RANGE).status == 401, "an etcd session outlives its token"
        assert any(b"has expired" in line or time.time() > end + WAIT_S for line in watch)
        assert time.time() < end + WAIT_S, "a watch outlives its token"
        # Each read returns only once the node has closed the connection.
        redis.file.read()
        kafka.file.read()
        assert renewed_redis.one("SET", "shop/a", "1") == "OK" and renewed_kafka.fetch("shop.orders")
    return "a watch, a session and two connections end with their token, and renewed connections continue"


def revocations(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder, nodes=3) as (cluster, issuer):
        cli(cluster, "role bind root --issuer corp --claim sub=ann")
        redis = cluster.redis(Login("", issuer.token(groups="shop")), node=0)
        assert redis.one("SET", "zoo/a", "1") == "OK"
        cli(cluster, "role unbind root --issuer corp --claim sub=ann")
        assert "NOPERM" in redis.one("SET", "zoo/a", "2"), "a connection keeps the role of a removed binding"
        assert redis.one("SET", "shop/a", "1") == "OK"
        for command in "issuer refresh corp", f"role unbind {BINDING}", "issuer remove corp":
            cli(cluster, f"role bind {BINDING}")
            login = Login("", issuer.token())
            connections = [cluster.redis(login, node) for node in range(3)]
            if "refresh" in command:
                issuer.keys = [Key(folder)]
            cli(cluster, command)
            for node, connection in enumerate(connections):
                status = cluster.http(login, "PUT", key_path("shop/a"), b"1", node=node).status
                assert status == 401, f"node {node} answers {status} after {command}"
                connection.file.read()
    return "removing a key, a binding or an issuer ends the logins at all nodes"


def namesake(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        user, bob = add_redis_user(cluster, "corp:ann"), add_redis_user(cluster, "corp:bob")
        cluster.grant("user:corp:ann", [{"action": "read", "keyspace": "default"}])
        cluster.admin("PATCH", "/v1/users/corp:ann", {"limits": {"connections": 1}})
        subject, of_user = Login("", issuer.token()), cluster.redis(user)
        status = cluster.http(subject, "POST", "/v1/tokens", {"user": user.user}).status
        assert status == 403, f"a subject acts as the user of its name: {status}"
        assert cluster.http(subject, "GET", "/v1/users").json() == {"users": []}
        denial = cluster.http(subject, "GET", key_path("zoo/a"))
        assert denial.status == 403 and b"user:" not in denial.body, denial
        assert cluster.redis(subject).one("CLIENT", "KILL", "ID", of_user.one("CLIENT", "ID")) == 0
        cli(cluster, f"role bind {BINDING} --connections 1")
        connections = [cluster.redis(bob), cluster.redis(Login("", issuer.token(sub="bob")))]
        assert "connections" in cluster.redis(None).one("AUTH", issuer.token(sub="bob"))
        assert all(connection.one("PING") == "PONG" for connection in connections)
    return "a subject has neither the rights, the tokens, the connections nor the limits of a user with its name"


def outage(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        new = Key(folder)
        early, began, before = issuer.token(new), time.monotonic(), issuer.requests.count("/keys")
        with ThreadPoolExecutor(20) as pool:
            assert set(pool.map(lambda _: whoami(cluster, early).status, range(20))) == {401}
        assert issuer.requests.count("/keys") - before <= 1 + cluster.nodes + (time.monotonic() - began) / 2
        issuer.responses["/keys"] = 500, ""
        cluster.stop()
        cluster.start().wait_ready()
        assert [whoami(cluster, token).status for token in (issuer.token(), early)] == [200, 503]
        assert "status 500" in cli(cluster, "issuer list")
        assert "INVALID_ARGUMENT" in fails(cluster, "issuer refresh corp --timeout-ms=30000", "known keys stay valid")
        assert b'quorate_access_issuer_keys_age_seconds{issuer="corp"}' in cluster.ask(0, "GET", "/metrics")[2]
        issuer.keys, issuer.responses = [new], {}
        assert whoami(cluster, early).status == 200
    return "known keys outlast an outage and a restart, and a new key works at its first use"


def full_disk(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    if subprocess.run(["unshare", "--mount", "true"]).returncode:
        raise harness.NotRun("namespaces need root")
    mount = f"""unshare --mount sh -c 'mount -t tmpfs -o size=900m none {folder}/data && exec "$@"' -"""
    small = argparse.Namespace(binary=programs.wrapped(options.binary, folder, mount))
    with trusting(small, folder) as (cluster, issuer):
        cluster.binary = options.binary
        disk = f"/proc/{cluster.pids[0]}/root{folder}/data"

        def leave(free_mib: int) -> None:
            size = os.statvfs(disk)
            with open(f"{disk}/other-{free_mib}", "wb") as file:
                os.posix_fallocate(file.fileno(), 0, size.f_bavail * size.f_frsize - free_mib * 2**20)

        bob, withdrawn = cluster.add_user("bob"), issuer.token()
        cli(cluster, "user set bob --role shop --certificate http=bob")
        cli(cluster, "role bind shop --issuer corp --claim sub=bob")
        Path(folder, "keys.json").write_text(issuer.key_set())
        fixed = f"issuer add fixed --audience {AUDIENCE} --url fixed --keys-file {folder}/keys.json --replace"
        cli(cluster, fixed)
        leave(60)
        wait_until("the disk counts as full", lambda: not cluster.status(0)["disk_has_space"])

        issuer.keys = [Key(folder)]
        cli(cluster, "issuer refresh corp")
        assert [whoami(cluster, token).status for token in (withdrawn, issuer.token())] == [401, 200]
        issuer.keys = [Key(folder)]
        assert whoami(cluster, issuer.token()).status == 200, "a new key is locked out"
        Path(folder, "keys.json").write_text(issuer.key_set())
        cli(cluster, fixed)
        gains = ["user add eve", "role grant shop audit", "role bind root --issuer corp --claim sub=eve"]
        gains += ["user set bob --disable --role root", "token create --user bob", f"{fixed} --audience other"]
        for line in gains:
            fails(cluster, line, "NO_SPACE")
        cli(cluster, "user set bob --disable --remove-certificate http=bob")
        assert whoami(cluster, bob.token).status == 401
        fails(cluster, "user set bob --enable", "NO_SPACE")
        cli(cluster, f"role unbind {BINDING}")
        assert whoami(cluster, issuer.token()).status == 401
        cli(cluster, "role revoke shop write --all-keyspaces --prefix shop/")
        for line in "role remove shop", "user remove bob", "issuer remove fixed":
            cli(cluster, line)

        leave(1)
        wait_until("the reserve is used up", lambda: cluster.status(0)["disk"]["free_bytes"] < 8 * 2**20)
        issuer.keys = [Key(folder)]
        assert "NO_SPACE" in fails(cluster, "issuer refresh corp --timeout-ms=30000", "a withdrawn key may stay valid")
        assert b"cannot store its issuer's keys (NO_SPACE)" in whoami(cluster, issuer.token()).body

        for file in Path(disk).glob("other-*"):
            file.unlink()
        removal = re.compile(r"remove .*fixed")
        assert removal.search(cluster.log(0)), "the node's log lacks the record"
        wait_until("the buffered records", lambda: removal.search(cli(cluster, "audit")), every=0.5)
    return "on a full disk, keys are replaced and rights are withdrawn, but no right is given"


def settings(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        for path, status, body, words in [
            (DISCOVERY, 200, json.dumps({"issuer": "hidden"}), "another `issuer`"),
            (DISCOVERY, 200, json.dumps({"issuer": f"{issuer.url}/"}), f"another `issuer` ({issuer.url}/)"),
            (DISCOVERY, 200, "hidden", "no discovery document"),
            (DISCOVERY, 200, json.dumps({"issuer": issuer.url, "jwks_uri": "hidden"}), "must begin with https://"),
            (DISCOVERY, 302, "hidden", "redirect"),
            ("/keys", 200, "hidden".ljust(2**20 + 1), "exceeds 1048576 bytes"),
            ("/keys", 200, json.dumps({"keys": [{"kty": "oct", "k": "hidden"}]}), "no key is for"),
        ]:
            issuer.responses = {path: (status, body)}
            assert "hidden" not in fails(cluster, f"{ADD} {issuer.url} --replace", words)
        issuer.responses = {}
        assert "/elsewhere" not in issuer.requests
        fails(cluster, f"{ADD} {issuer.url}", "--replace")
        fails(cluster, f"{ADD} {issuer.url} --audience {issuer.url}", "differs from its URL")
        assert whoami(cluster, old := issuer.token()).status == 200
        issuer.keys, issuer.responses = [Key(folder)], {DISCOVERY: (500, "")}
        Path(folder, "keys.json").write_text(issuer.key_set())
        cli(cluster, f"{ADD} {issuer.url} --replace --keys-file {folder}/keys.json")
        assert [whoami(cluster, token).status for token in (issuer.token(), old)] == [200, 401]
    return "wrong documents and settings are refused, and keys from a file need no issuer"


def addresses(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        # This URL lacks TLS, so no node sends a request to it.
        public = "http://login.invalid/corp"
        add = f"issuer add inner --audience {AUDIENCE} --url {public} --replace"
        fails(cluster, add, "--discovery-url")
        fails(cluster, f"{add} --discovery-url {issuer.url}{DISCOVERY}", "another `issuer`")
        for path, keys in (f"/in{DISCOVERY}", f"{public}/keys"), (f"{DISCOVERY}?appid=7", f"{issuer.url}/own-keys"):
            issuer.responses[path] = 200, json.dumps({"issuer": public, "jwks_uri": keys})
            cli(cluster, f"{add} --discovery-url {issuer.url}{path}")
            cli(cluster, "role bind shop --issuer inner --claim sub=ann")
            cluster.stop()
            cluster.start().wait_ready()
            issuer.keys = [Key(folder)]
            assert whoami(cluster, issuer.token(iss=public)).json()["user"] == "inner:ann"
            assert path in cli(cluster, "issuer list") and path in cli(cluster, "audit")
        assert {"/in/keys", "/own-keys"} <= set(issuer.requests), issuer.requests

        Path(folder, "keys.json").write_text(issuer.key_set())
        google = f"--url https://accounts.google.com --keys-file {folder}/keys.json"
        cli(cluster, f"issuer add google --audience {AUDIENCE} {google}")
        cli(cluster, "role bind shop --issuer google --claim sub=ann")
        assert whoami(cluster, issuer.token(iss="accounts.google.com")).json()["user"] == "google:ann"
        assert whoami(cluster, issuer.token(iss="login.invalid/corp")).status == 401
    return "the nodes follow an issuer's keys at another address, and only Google's tokens may omit the scheme"


def people(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        cases: dict[str, tuple[dict[str, Any], str | None]] = {
            "1": ({"preferred_username": "zoë", "email": "z@example.com"}, "zoë"),
            "2": ({"email": "ann@example.com", "name": "Ann"}, "ann@example.com"),
            "3": ({"preferred_username": "a\nb", "upn": 7, "name": 'Bob "B" Lee'}, 'Bob "B" Lee'),
            "4": ({}, None),
        }
        for subject, (claims, _) in cases.items():
            assert cluster.http(Login("", issuer.token(sub=subject, **claims)), "GET", key_path("zoo/a")).status == 403

        def denials() -> dict[str, str | None]:
            records = map(json.loads, cli(cluster, "audit --json").splitlines())
            return {it["user"]: it.get("person") for it in records if it["outcome"] == "denied"}

        wait_until("the audit records", lambda: len(denials()) == len(cases), every=0.5)
        assert denials() == {f"corp:{subject}": person for subject, (_, person) in cases.items()}, denials()
        text = cli(cluster, "audit")
        assert 'corp:1 "zoë"  http' in text and r'corp:3 "Bob \"B\" Lee"  http' in text and "corp:4  http" in text, text

        for claims in {"sub": "stranger", "aud": "other"}, {"sub": "unbound", "groups": None}:
            assert whoami(cluster, issuer.token(email="eve@example.com", **claims)).status == 401
        wait_until("the record of a valid token without a binding", lambda: "corp:unbound" in denials(), every=0.5)
        assert denials()["corp:unbound"] == "eve@example.com" and "corp:stranger" not in denials(), denials()
    return "the audit log has a readable name beside each subject"


def earlier_credentials(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with ScriptedIssuer(Key(folder)) as issuer:
        secret, file = issuer.token(sub="file"), Path(folder, "secret")
        file.touch(0o600)
        file.write_text(secret)
        with with_users(options.binary, folder, enforced=False, settings=f'redis.password_file = "{file}"') as cluster:
            cli(cluster, f"{ADD} {issuer.url}")
            cli(cluster, "role grant shop monitor")
            cli(cluster, f"role bind {BINDING}")
            assert cluster.redis(Login("default", secret)).one("ACL", "WHOAMI") == b"default"
            old = Login("old", "eyJhIjoxfQ.eyJhIjoxfQ.c")
            cluster.add_user(old.user, password=old.token)
            cluster.redis(old).close()
            for token in issuer.token(aud="proxy"), issuer.token(groups=None), issuer.token(Key(folder)):
                assert whoami(cluster, token).json()["root"], "an open API must ignore the token"
            assert not whoami(cluster, secret).json()["root"]
            cluster.stop()
            cluster.config_path(0).write_text(f'http_tokens_file = "{file}"\n{cluster.config_path(0).read_text()}')
            cluster.start().wait_ready()
            assert whoami(cluster, secret).json()["user"] == "http-token"
    return "secrets that look like an issuer's token keep their meaning, and an open API ignores a proxy's token"


def backups(options: argparse.Namespace, folder: str, _dice: Random) -> str:
    with trusting(options, folder) as (cluster, issuer):
        Path(folder, "keys.json").write_text(issuer.key_set())
        cli(cluster, f"issuer add fixed --audience {AUDIENCE} --url fixed --keys-file {folder}/keys.json")
        cli(cluster, "role bind shop --issuer fixed --claim sub=ann")
        cli(cluster, f"{ADD} {issuer.url} --replace --discovery-url {issuer.url}{DISCOVERY}")
        withdrawn, fixed = issuer.token(), issuer.token(iss="fixed")
        cluster.cli("backup", f"{folder}/all.backup")
        issuer.keys, issuer.responses = [Key(folder)], {"/keys": (500, "")}
        for name in "corp", "fixed":
            cli(cluster, f"issuer remove {name}")
        ran = cluster.run("restore", f"{folder}/all.backup", "--replace", "--replace-users")
        assert ran.returncode == 0 and 'the issuer "corp" was added' in ran.stdout + ran.stderr, ran
        assert [whoami(cluster, token).status for token in (withdrawn, fixed)] == [503, 200]
        assert f"discovery    {issuer.url}{DISCOVERY}" in cli(cluster, "issuer list")
        issuer.responses = {}
        assert [whoami(cluster, token).status for token in (withdrawn, issuer.token())] == [401, 200]
    return "a restore brings back issuers and bindings, and no withdrawn key"


if __name__ == "__main__":
    parts = apis, tokens, expiry, revocations, namesake, outage, settings, addresses, people
    harness.main_of_parts(
        "issuers",
        __doc__,
        {part.__name__.replace("_", "-"): part for part in (*parts, earlier_credentials, backups, full_disk)},
        small_only=["earlier-credentials", "full-disk"],
    )
