"""The ways in which people start the image."""

import pytest

from compose import Project, Service
from support import CommandFailed, wait_for

# The health check has to find the port among arguments that the server hides because of the password.
OPTIONS = "--port 7000 --requirepass sesame"

STARTS: dict[str, Service] = {
    "options": {"command": OPTIONS},
    "file": {"command": "/etc/my.conf", "volumes": ["./my.conf:/etc/my.conf:ro"]},
    "variable": {"command": "--port 7000", "environment": {"DOVETAIL_REQUIREPASS": "sesame"}},
    "full-path": {"command": f"/usr/local/bin/redis-server {OPTIONS}"},
    "entrypoint": {"entrypoint": "redis-server", "command": OPTIONS},
    "shell": {"entrypoint": ["sh", "-c", f"dovetail-server {OPTIONS}; echo ended"]},
    "logfile": {"command": f"{OPTIONS} --logfile /dev/stdout"},
    "init": {"init": True, "command": OPTIONS},
    "read-only": {"read_only": True, "command": OPTIONS},
    "user": {"user": "1234", "read_only": True, "cap_drop": ["ALL"], "command": OPTIONS},
}


@pytest.mark.parametrize("start", STARTS)
def test_defaults_user_and_health_check_hold(project: Project, start: str) -> None:
    (project.folder / "my.conf").write_text("port 7000\nrequirepass sesame\n")
    container = project.start(**STARTS[start], mem_limit="256m")
    client = container.client(port=7000, password="sesame")
    container.wait_until_healthy()

    assert container.user_of(client) == int(STARTS[start].get("user", 999))
    assert client.config_get("protected-mode") == {"protected-mode": "no"}
    assert client.info("memory")["maxmemory"] == 0
    assert "sesame" not in container.execute("cat", f"/proc/{client.info('server')['process_id']}/cmdline")

    client.save()
    container.execute("dovetail-check", "/data/dump.rdb")


def test_host_folder_goes_to_the_server_but_not_what_its_links_name(project: Project) -> None:
    folder = project.folder / "redis"
    folder.mkdir()
    (folder / "link").symlink_to("/etc/passwd")

    container = project.start(volumes=["./redis:/data"])
    container.client().save()
    assert (folder / "dump.rdb").stat().st_uid == 999
    assert container.execute("stat", "--format=%U", "/etc/passwd") == "root"


def test_new_volume_as_working_directory_goes_to_the_server(project: Project) -> None:
    container = project.start(working_dir="/store", volumes=["data:/store"])
    container.client().save()
    container.execute("dovetail-check", "/store/dump.rdb")


UNWRITABLE: dict[str, Service] = {
    "folder-of-root": {"user": "1234", "volumes": ["./redis:/data"]},
    "read-only-volume": {"volumes": ["data:/data:ro"]},
}


@pytest.mark.parametrize("cause", UNWRITABLE)
def test_unwritable_folder_stops_only_a_server_that_is_to_save(project: Project, cause: str) -> None:
    assert project.start(**UNWRITABLE[cause]).wait_for_exit() == 1
    assert "Mount a writable volume" in project.logs()

    project.start(**UNWRITABLE[cause], command=["--save", ""]).wait_until_healthy()


def test_server_stays_root_only_on_request(project: Project) -> None:
    assert project.start(cap_drop=["ALL"]).wait_for_exit() == 1
    assert "--user 999:999" in project.logs()

    container = project.start(cap_drop=["ALL"], environment={"SKIP_DROP_PRIVS": "1"})
    assert container.user_of(container.client()) == 0


def test_replica_without_data_is_alive_but_not_ready(project: Project) -> None:
    container = project.start(command="--port 7000 --replicaof 127.0.0.1 1 --replica-serve-stale-data no")
    wait_for("the server to be alive", lambda: container.execute("dovetail-server", "--check-alive") == "")
    with pytest.raises(CommandFailed, match="not ready"):
        container.execute("dovetail-server", "--check-ready")


SENTINELS = {
    "sentinel.conf": "redis-sentinel sentinel.conf",
    "/etc/sentinel.conf": "redis-sentinel /etc/sentinel.conf",
    "/dev/shm/sentinel.conf": "redis-server /dev/shm/sentinel.conf --sentinel",
}


@pytest.mark.parametrize("file", SENTINELS)
def test_sentinel_is_healthy_and_saves_to_a_file_of_root(project: Project, file: str) -> None:
    script = f"echo sentinel monitor main 127.0.0.1 6379 1 >{file} && {SENTINELS[file]}"
    container = project.start(command=["sh", "-c", script])
    assert container.user_of(container.client(port=26379)) == 999
    container.wait_until_healthy()
    assert "sentinel myid" in container.execute("cat", file)


def test_sentinel_with_a_read_only_file_does_not_start(project: Project) -> None:
    (project.folder / "my.conf").write_text("sentinel monitor main 127.0.0.1 6379 1\n")
    container = project.start(command="redis-sentinel /etc/my.conf", volumes=["./my.conf:/etc/my.conf:ro"])
    assert container.wait_for_exit() == 1
    assert "Mount it writable" in project.logs()


def test_cluster_is_created_from_healthy_nodes_without_slots(project: Project) -> None:
    nodes = project.up({name: {"command": "--cluster-enabled yes"} for name in "abc"})
    for node in nodes:
        node.wait_until_healthy()

    nodes[0].execute("redis-cli", "--cluster", "create", *(f"{node.address()}:6379" for node in nodes), "--cluster-yes")
    wait_for("the cluster", lambda: all("cluster_state:ok" in node.execute("redis-cli", "cluster", "info") for node in nodes))
    for count, node in enumerate(nodes, start=1):
        assert node.execute("redis-cli", "-c", "incr", "visits") == str(count)
        node.execute("dovetail-server", "--check-ready")
