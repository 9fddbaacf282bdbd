"""The compose file: Docker Compose reads it, and its services run in containers of the image."""

import json
import os

from harness import DEPLOY, Container, Site, ask, run, wait


def check(site: Site) -> None:
    env = os.environ | {"RINGRAFT_SECRET": "the secret of this check", "RINGRAFT_PASSWORD": "word"}
    services = json.loads(run("docker-compose", "--file", DEPLOY / "container/compose.yaml", "config", "--format", "json", env=env))["services"]
    nodes = {}
    for name, service in services.items():
        mounts = {volume["target"]: site.volume(volume["source"]) for volume in service["volumes"]}
        nodes[name] = Container(site, site.image[1]["Entrypoint"] + service["command"], service["environment"], mounts)
    site.publish({name: node.address for name, node in nodes.items()})
    for node in nodes.values():
        node.start()
    for name, node in nodes.items():
        wait(f"the health of {name}", lambda: not node.is_running() or node.execute(services[name]["healthcheck"]["test"][1:]).returncode == 0)
    assert ask(nodes["node1"].address, ["AUTH word", "SET key value"]) == ["+OK"] * 3
    nodes["node1"].stop()
    nodes["node1"].finish()
    assert "value" in ask(nodes["node2"].address, ["AUTH word", "GET key"])
