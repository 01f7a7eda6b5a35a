"""A release of the Helm chart in a namespace of its own. Its clients run in a pod, so the tests need no route into the cluster."""

import json
import os
import re
import subprocess
import textwrap
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from support import PACKAGING, ROOT, run, wait_for

CHART = PACKAGING / "helm/dovetail"
SERVICE = "db-dovetail"
TLS_OPTIONS = "--tls --cert /tls/tls.crt --key /tls/tls.key --cacert /tls/ca.crt"

# Adds numbers to a set, and notes those that were acknowledged. Its arguments are the command line of the client.
WRITER = f"""
number=0 host={SERVICE}
until [ -e stop ]; do
  number=$((number + 1))
  if [ "$(timeout 3 "$@" -h "$host" SADD written $number)" = 1 ]; then
    echo $number >>acknowledged
  else
    host=$(timeout 3 "$@" -h {SERVICE} SENTINEL GET-MASTER-ADDR-BY-NAME mymaster | grep '[.]svc$' || echo {SERVICE})
  fi
  sleep 0.2
done 2>/dev/null
"""


def procedure(heading: str) -> list[str]:
    """The blocks of commands in a section of the guide."""
    guide = (ROOT / "docs/operations/kubernetes.md").read_text()
    section = guide.split(f"\n## {heading}\n")[1].split("\n## ")[0]
    return [textwrap.dedent(block) for block in re.findall(r"```sh\n(.*?)```", section, re.DOTALL)]


class Release:
    """Has the names that the guide uses. `folder` takes its temporary files."""

    def __init__(self, image: str, folder: Path, has_tls: bool) -> None:
        self.image = image
        self.folder = folder
        self.has_tls = has_tls
        self.namespace = f"dovetail-test-{uuid.uuid4().hex[:8]}"
        self.password = "a-long-password"

    def kubectl(self, words: str, *more: str, stdin: str = "") -> str:
        return run("kubectl", "--namespace", self.namespace, *words.split(), *more, stdin=stdin)

    def helm(self, words: str, *more: str | Path, stdin: str = "") -> str:
        return run("helm", "--namespace", self.namespace, *words.split(), *more, stdin=stdin)

    def shell(self, script: str) -> str:
        """Runs commands as the guide has them, but in the namespace and the folder of this release."""
        prelude = "".join(f'{tool}() {{ command {tool} --namespace {self.namespace} "$@"; }}\n' for tool in ("kubectl", "helm"))
        script = script.replace(os.path.relpath(CHART, ROOT), f"'{CHART}'")
        return run("timeout", "400", "bash", "-ec", f"{prelude}cd '{self.folder}'\n{script}")

    def install(self, values: str) -> None:
        self.kubectl(f"label namespace {self.namespace} pod-security.kubernetes.io/enforce=restricted")
        self.kubectl(f"create secret generic db-password --from-literal=password={self.password}")
        self.shell("""
            key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
            openssl req -x509 $key -subj /CN=authority -keyout ca.key -out ca.crt
            openssl req -x509 $key -subj /CN=db -keyout tls.key -out tls.crt -CA ca.crt -CAkey ca.key \
              -addext basicConstraints=CA:FALSE
            kubectl create secret generic db-tls --from-file=tls.crt,tls.key,ca.crt
        """)

        repository, tag = self.image.rsplit(":", 1)
        common = f"image.repository={repository},image.tag={tag},passwordSecret=db-password,resources.requests.cpu=10m"
        if self.has_tls:
            common += ",tlsSecret=db-tls"
        self.helm(f"install db --values - --set-string {common}", CHART, stdin=textwrap.dedent(values))

        # A new namespace accepts pods only once it has its service account.
        wait_for("the client's pod", lambda: self.kubectl("create --filename -", stdin=json.dumps(self.client_pod())))
        self.settle()

    def client_pod(self) -> dict[str, Any]:
        container = {
            "name": "client",
            "image": self.image,
            "command": ["sleep", "1d"],
            "securityContext": {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}},
            "volumeMounts": [{"name": "tls", "mountPath": "/tls"}],
        }
        spec = {
            "containers": [container],
            "securityContext": {"runAsNonRoot": True, "runAsUser": 999, "seccompProfile": {"type": "RuntimeDefault"}},
            "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "tls", "secret": {"secretName": "db-tls"}}],
        }
        return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client"}, "spec": spec}

    def upgrade(self, values: str) -> None:
        self.helm(f"upgrade db --reuse-values --set {values}", CHART)

    def settle(self) -> None:
        """Waits until all servers are up to date and ready, and a client reaches them."""
        self.kubectl("rollout status statefulset --timeout 3m")
        wait_for("the service", lambda: self.ask(SERVICE, "PING") == "PONG")

    def client(self) -> list[str]:
        """The command line of a client, in the client's pod."""
        return f"redis-cli --no-auth-warning -a {self.password} {TLS_OPTIONS if self.has_tls else ''}".split()

    def ask(self, host: str, command: str) -> str:
        """Sends a command over the network, as an application does."""
        return self.kubectl("exec client -- timeout 20", *self.client(), "-h", host, *command.split())

    def ask_pod(self, pod: str, command: str) -> str:
        """Sends a command to one server, even if it is not ready."""
        return self.kubectl(f"exec {pod} -- redis-cli -s /run/dovetail/dovetail.sock {command}")

    def primary(self) -> str:
        """The name of the primary's pod."""
        pods = self.kubectl("get pods --output name --selector statefulset.kubernetes.io/pod-name").replace("pod/", "").split()
        return wait_for("a primary", lambda: next((pod for pod in pods if self.ask_pod(pod, "ROLE").startswith("master")), ""))

    def lose_volume(self, pod: str) -> None:
        self.kubectl(f"delete persistentvolumeclaim/data-{pod} pod/{pod}")

    def acknowledged(self) -> set[str]:
        return set(self.kubectl("exec client -- cat acknowledged").split())

    def wait_for_writes(self) -> None:
        before = self.acknowledged()
        wait_for("more acknowledged writes", lambda: len(self.acknowledged() - before) >= 3)

    @contextmanager
    def writing(self) -> Iterator[None]:
        """Keeps writing during the block. Afterwards, writes must work, and no acknowledged one may be lost."""
        self.ask_pod(self.primary(), "DEL written")
        self.kubectl("exec client -- sh -c", "rm -f stop; : >acknowledged")
        command = ["kubectl", "--namespace", self.namespace, "exec", "client", "--", "sh", "-c", WRITER, "sh", *self.client()]
        with subprocess.Popen(command):
            try:
                self.wait_for_writes()
                yield
                self.wait_for_writes()
            finally:
                self.kubectl("exec client -- touch stop")

        lost = self.acknowledged() - set(self.ask_pod(self.primary(), "SMEMBERS written").split())
        assert not lost, f"acknowledged writes are lost: {lost}"

    def describe(self) -> str:
        """What helps to understand a failure."""
        logs = self.kubectl("logs --selector app.kubernetes.io/instance=db --prefix --tail 25 --ignore-errors")
        return f"{self.kubectl('get pods')}\n{logs}"


@contextmanager
def installed(image: str, folder: Path, values: str, has_tls: bool = False) -> Iterator[Release]:
    """Installs the chart with a password and `values`, in a namespace that enforces the policy "restricted"."""
    release = Release(image, folder, has_tls)
    release.kubectl(f"create namespace {release.namespace}")
    try:
        release.install(values)
        yield release
    finally:
        release.kubectl(f"delete namespace {release.namespace} --wait=false")
