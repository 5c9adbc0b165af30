"""A cluster that speaks Kafka's protocol, so that one test can run on Quorate and on Apache Kafka."""

import functools
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from brokers import Brokers
from harness.api_clients import Login
from rdkafka import Kafka


def properties(settings: Mapping[str, str]) -> str:
    return "".join(f"{name}={value}\n" for name, value in settings.items())


@dataclass(frozen=True)
class Target:
    bootstrap: str
    folder: Path
    # `None` for Apache Kafka.
    quorate: Brokers | None = None

    @staticmethod
    def of(brokers: Brokers) -> Target:
        return Target(brokers.bootstrap, Path(brokers.cluster.folder), brokers)

    @property
    def login(self) -> Login | None:
        return self.quorate.cluster.root if self.quorate else None

    @functools.cached_property
    def kafka(self) -> Kafka:
        return self.quorate.kafka if self.quorate else Kafka(self.bootstrap)

    def java_login(self) -> dict[str, str]:
        if not self.login:
            return {}
        module = "org.apache.kafka.common.security.plain.PlainLoginModule"
        login = f'{module} required username="{self.login.user}" password="{self.login.token}";'
        return {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": login}

    def java_settings(self, name: str, further: Mapping[str, str] | None = None) -> str:
        """Writes the settings of a Java client, and returns the file's path."""
        file = self.folder / f"{name}.properties"
        file.write_text(properties({"bootstrap.servers": self.bootstrap, **self.java_login(), **(further or {})}))
        return str(file)
