"""Parts of rendering.py: the chart on other clusters, with the usual values, and after its last release."""

import argparse
import json
import shutil
import tomllib
from pathlib import Path

from chart import released_chart
from examples import CLUSTERS, CUSTOMIZED, EVERYTHING, INGRESS, REQUIRED
from rendered import Objects, helm, parsed, pods, render


def compatibility(_options: argparse.Namespace, folder: Path) -> str:
    old = released_chart(folder)
    # With --reuse-values, Helm uses the defaults of the installed chart.
    shutil.copytree(folder / "packaging/helm", folder / "reused")
    shutil.copy(folder / old / "values.yaml", folder / "reused")
    for values in ({}, EVERYTHING, {"insecure": True, "rootPasswordSecret": "", "podAnnotations": {"a": "b"}}):
        before, after = render(folder, values, chart=old), render(folder, values)
        assert after == render(folder, values, chart="reused"), "--reuse-values renders other objects"
        assert before.keys() == after.keys(), f"the names differ: {before.keys() ^ after.keys()}"
        before["StatefulSet", "db"]["spec"]["volumeClaimTemplates"][0] |= {
            "apiVersion": "v1",
            "kind": "PersistentVolumeClaim",
        }
        if "insecure" in values:
            # These pods get `allow_anonymous`, so the checksum of their configuration changes.
            earlier, later = (it["StatefulSet", "db"]["spec"]["template"]["metadata"] for it in (before, after))
            earlier["annotations"] |= {name: it for name, it in later["annotations"].items() if "checksum" in name}
        for key in before:
            if key[0] not in ("Service", "ConfigMap", "ServiceAccount", "Job", "CronJob", "Pod"):
                assert before[key]["spec"] == after[key]["spec"], f"the upgrade changes {key}"
    return "the values of 0.6.0 render the same names, pods, volumes and certificates"


def hooks(_options: argparse.Namespace, folder: Path) -> str:
    def jobs(objects: Objects, annotation: str) -> dict[str, str | None]:
        found = {name: it["metadata"]["annotations"] for (kind, name), it in objects.items() if kind == "Job"}
        return {name[: len("db-setup-")]: annotations.get(annotation) for name, annotations in found.items()}

    for flags in ("", "--is-upgrade"):
        objects = render(folder, {"replicas": 5}, flags)
        assert jobs(objects, "helm.sh/hook") == {
            "db-setup": "post-install,post-upgrade,post-rollback",
            "db-setup-": None,
            "db-upgrad": "pre-upgrade",
            "db-rollba": "pre-rollback",
        }, "a step runs only once"
        phases = {"db-setup": "PostSync", "db-setup-": "Sync", "db-upgrad": "PreSync", "db-rollba": None}
        assert jobs(objects, "argocd.argoproj.io/hook") == phases
    # Argo CD runs this hook before any other object exists.
    first = pods(render(folder, EVERYTHING | CUSTOMIZED | {"jobs": {}}))["db-upgrade"]["spec"]
    assert "serviceAccountName" not in first
    for volume in first["volumes"]:
        for source in volume.get("projected", {}).get("sources", [volume]):
            assert "emptyDir" in source or (source.get("secret") or source["configMap"])["optional"], source
    return "each step is repeated by Helm and by Argo CD"


def openshift(_options: argparse.Namespace, folder: Path) -> str:
    detected = "--api-versions security.openshift.io/v1"
    for values, flags, is_assigned in [
        ({}, detected, True),
        ({"openshift": True}, "", True),
        ({"openshift": False}, detected, False),
        ({"podSecurityContext": {"runAsUser": 7400, "fsGroup": 7400}}, detected, False),
    ]:
        for name, pod in pods(render(folder, EVERYTHING | values, flags)).items():
            assert {"runAsUser", "fsGroup"}.isdisjoint(pod["spec"]["securityContext"]) == is_assigned, (name, values)
            assert ("openshift.io/required-scc" in pod["metadata"]["annotations"]) == is_assigned, (name, values)
    ingress = render(folder, CLUSTERS["openshift"])["Ingress", "db"]
    assert ingress["metadata"]["annotations"]["route.openshift.io/termination"] == "passthrough"
    assert "path" not in ingress["spec"]["rules"][0]["http"]["paths"][0]
    return "OpenShift assigns the IDs of every pod"


def networks(_options: argparse.Namespace, folder: Path) -> str:
    objects = render(folder, EVERYTHING | CLUSTERS["ipv6"] | CLUSTERS["mesh"] | {"ingress": INGRESS})
    configuration = objects["ConfigMap", "db"]["data"]["quorate.toml"]
    assert ".0:" not in configuration and configuration.count('"[::]:') == 6, configuration
    assert '"db.example.com"' in configuration
    assert "db.example.com" in objects["Certificate", "db-server"]["spec"]["dnsNames"]
    assert (
        objects["Ingress", "db"]["metadata"]["annotations"]["nginx.ingress.kubernetes.io/backend-protocol"] == "HTTPS"
    )
    assert {"ports": [{"port": 15008}]} in objects["NetworkPolicy", "db"]["spec"]["ingress"]
    ports = {name: it["spec"]["ports"] for (kind, name), it in objects.items() if kind == "Service"}
    assert {port["appProtocol"] for listed in ports.values() for port in listed} == {"tcp", "https"}
    node, jobs = pods(objects)["db"], [pod for name, pod in pods(objects).items() if name != "db"]
    assert {it["port"] for it in ports["db"]} == {it["containerPort"] for it in node["spec"]["containers"][0]["ports"]}
    assert {pod["metadata"]["annotations"]["sidecar.istio.io/nativeSidecar"] for pod in jobs} == {"true"}
    assert "nativeSidecar" not in json.dumps(list(render(folder, {}, "--kube-version 1.28.0").values()))
    return "IPv6, a mesh and an ingress"


def dependency(_options: argparse.Namespace, folder: Path) -> str:
    shutil.copytree(folder / "packaging/helm", folder / "shop/charts/quorate")
    aliases = ("cache", "queue")
    needs = [{"name": "quorate", "version": "*", "alias": it, "condition": f"{it}.enabled"} for it in aliases]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": needs}
    (folder / "shop/Chart.yaml").write_text(json.dumps(parent))
    values = {it: REQUIRED | EVERYTHING | {"enabled": True, "nameOverride": it} for it in aliases}
    both = parsed(helm(folder, "template shop shop --values -", values))
    assert len({json.dumps(both["Service", f"shop-{it}"]["spec"]["selector"]) for it in aliases}) == 2
    one = parsed(helm(folder, "template shop shop --values - --set queue.enabled=false", values))
    assert one == parsed(helm(folder, "template shop-cache packaging/helm --values -", REQUIRED | EVERYTHING))
    return "two aliases in one parent are like two releases"


def usual_values(_options: argparse.Namespace, folder: Path) -> str:
    objects = render(folder, EVERYTHING | CUSTOMIZED)
    for found in (*objects.values(), *pods(objects).values()):
        assert found["metadata"]["labels"]["team"] == "shop" and found["metadata"]["annotations"]["owner"] == "ann"
    for name, pod in pods(objects).items():
        spec, container = pod["spec"], pod["spec"]["containers"][0]
        assert spec["securityContext"]["runAsUser"] == 1_000_680_000 and "runAsGroup" not in spec["securityContext"]
        assert spec["securityContext"]["runAsNonRoot"] and not container["securityContext"]["readOnlyRootFilesystem"]
        assert spec["affinity"]["nodeAffinity"] == CUSTOMIZED["affinity"]["nodeAffinity"], name
        assert all(spec[key] == CUSTOMIZED[key] for key in ("schedulerName", "dnsConfig", "hostAliases")), name
        assert pod["metadata"]["labels"]["tier"] == "data" and container["imagePullPolicy"] == "Always", name
        own = CUSTOMIZED if name == "db" else CUSTOMIZED["jobs"]
        assert own["extraEnv"][0] in container["env"] and own["extraVolumes"][0] in spec["volumes"], name
        assert own["extraVolumeMounts"][0] in container["volumeMounts"], name
    nodes = pods(objects)["db"]["spec"]
    containers = [it["name"] for it in nodes["initContainers"] + nodes["containers"]]
    assert containers == ["before", "check", "quorate", "beside"]
    assert "podAntiAffinity" in nodes["affinity"], "an affinity has replaced separateMachines"
    assert nodes["topologySpreadConstraints"][0]["labelSelector"] == objects["StatefulSet", "db"]["spec"]["selector"]
    assert nodes["serviceAccountName"] == pods(objects)["db-backup"]["spec"]["serviceAccountName"] == "db"
    assert objects["ServiceAccount", "db"]["metadata"]["annotations"]["role"] == "backups"
    assert objects["Service", "db-client"]["spec"]["type"] == "LoadBalancer"
    assert [port.get("nodePort") for port in objects["Service", "db-client"]["spec"]["ports"]][:2] == [30400, None]
    assert objects["Service", "db"]["metadata"]["annotations"]["exported"] == "yes"
    assert CUSTOMIZED["extraVolumeMounts"][0] in pods(objects)["db-upgrade"]["spec"]["containers"][0]["volumeMounts"]
    without = {"podDisruptionBudget": {"enabled": False}, "networkPolicy": {"enabled": False}}
    assert {kind for kind, _ in render(folder, {}).keys() - render(folder, without).keys()} == {
        "PodDisruptionBudget",
        "NetworkPolicy",
    }
    return "each value reaches its objects"


def further_objects(_options: argparse.Namespace, folder: Path) -> str:
    scrapes = {"interval": "15s", "metricRelabelings": [{"action": "labeldrop", "regex": "shard"}]}
    literal = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "plain"}, "data": {"a": "{{ $value }}"}}
    template = "apiVersion: v1\nkind: Secret\nmetadata: {name: {{ .Values.rootPasswordSecret }}}"
    issuer = {"url": "https://login.example.com", "audiences": ["db"], "discoveryUrl": "https://login.svc/d?a=b"}
    values = {
        "monitoring": {"enabled": True, **scrapes},
        "ingress": INGRESS | {"labels": {"router": "inner"}},
        "extraObjects": [literal, template],
        "access": {"issuers": {"corp": issuer}},
    }
    objects = render(folder, values)
    assert objects["PodMonitor", "db"]["spec"]["podMetricsEndpoints"][0].items() >= scrapes.items()
    assert objects["Ingress", "db"]["metadata"]["labels"]["router"] == "inner"
    assert objects["ConfigMap", "plain"] == literal and ("Secret", "db-root") in objects
    assert f"\\t--discovery-url={issuer['discoveryUrl']}" in json.dumps(objects["Job", "db-setup"])
    return "scrapes, labels, extra objects and an issuer's inner address"


def sidecars(_options: argparse.Namespace, folder: Path) -> str:
    """A mesh's sidecar connects from loopback, which a node trusts unless it demands TLS and a login."""
    secure, insecure = (
        tomllib.loads(render(folder, values)["ConfigMap", "db"]["data"]["quorate.toml"])
        for values in ({}, {"insecure": True, "rootPasswordSecret": ""})
    )
    assert {"http_tls", "etcd_tls", "root_password_file"} <= secure.keys()
    assert "tls" in secure["redis"] and "tls" in secure["kafka"] and secure["kafka"]["sasl"]
    assert secure["redis"]["login_required"] and "allow_anonymous" not in secure and insecure["allow_anonymous"]
    assert "allow_plaintext" not in secure and insecure["allow_plaintext"]
    return "no API gives a sidecar more than other clients"


def standby_authorities(_options: argparse.Namespace, folder: Path) -> str:
    objects = render(folder, CLUSTERS["standby"] | {"maxNodes": 3})
    requested = {name: it["spec"] for (kind, name), it in objects.items() if kind == "Certificate"}
    assert not any("isCA" in spec for spec in requested.values()), "the standby side has its own authority"
    assert [name for name in requested if "-node-" in name] == ["west-node-10", "west-node-11", "west-node-12"]
    assert all(("Issuer", spec["issuerRef"]["name"]) in objects for spec in requested.values())
    return "a standby side requests its certificates from copied authorities"
