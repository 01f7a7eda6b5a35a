"""Gives each claim of the lab's cluster a local volume in /var/lib/volumes. Its size is not enforced."""

import json
import subprocess
from pathlib import Path
from typing import Any

CLAIMS = "/api/v1/persistentvolumeclaims?watch=1&resourceVersion=0&timeoutSeconds=86400"
ANY_NODE = {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}


def provide(claim: dict[str, Any]) -> None:
    owner = {key: claim["metadata"][key] for key in ("name", "namespace", "uid")}
    folder = Path("/var/lib/volumes", owner["uid"])
    folder.mkdir(parents=True)

    volume = {
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": owner["uid"]},
        "spec": {
            "capacity": claim["spec"]["resources"]["requests"],
            "accessModes": ["ReadWriteOnce"],
            "claimRef": owner,
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": ANY_NODE},
        },
    }
    subprocess.run(["kubectl", "create", "--validate=false", "--filename=-"], input=json.dumps(volume), text=True, check=True)


def main() -> None:
    watch = subprocess.Popen(["kubectl", "get", "--raw", CLAIMS], stdout=subprocess.PIPE)
    assert watch.stdout
    for event in map(json.loads, watch.stdout):
        if event["type"] == "ADDED" and not event["object"]["spec"].get("volumeName"):
            provide(event["object"])


if __name__ == "__main__":
    main()
