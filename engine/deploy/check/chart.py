"""The Helm chart: its manifests fit the schemas of Kubernetes, and its pods, probes and jobs run as a kubelet would run them."""

import base64
import itertools
import json
import random
import subprocess
import threading
import uuid

import kubernetes_validate
import yaml
from harness import DEPLOY, Container, Site, ask, certificate, fetch, run, wait

NAME, DOMAIN = "shop-ringraft", "shop-ringraft-peers.store.svc"


def render(*values: str) -> dict[str, dict]:
    """The manifests, by kind and name."""
    text = run("helm", "template", "shop", DEPLOY / "chart", "--namespace", "store", *(f"--set={value}" for value in values))
    manifests = [manifest for manifest in yaml.safe_load_all(text) if manifest]
    for manifest in manifests:
        kubernetes_validate.validate(manifest, kubernetes_validate.utils.latest_version(), strict=True)
    return {f"{manifest['kind']}/{manifest['metadata']['name']}": manifest for manifest in manifests}


class Release:
    """What Helm, the controller of the StatefulSet and the kubelets would do."""

    def __init__(self, site: Site, *values: str) -> None:
        self.site, self.values, self.pods, self.ready = site, values, {}, []
        self.manifests = render(*values)
        for key, value in self.manifests[f"Secret/{NAME}"]["data"].items():
            (site.volume(NAME) / key).write_bytes(base64.b64decode(value))
        self.login = f"AUTH {(site.volume(NAME) / 'password').read_text()}"

    @property
    def template(self) -> dict:
        return self.manifests[f"StatefulSet/{NAME}"]["spec"]["template"]["spec"]

    def create(self, spec: dict, name: str, zone: str = "") -> Container:
        [container] = spec["containers"]
        fields = {"metadata.name": name, "metadata.uid": str(uuid.uuid4()), "metadata.labels['topology.kubernetes.io/zone']": zone}
        env = {one["name"]: one.get("value") or fields[one["valueFrom"]["fieldRef"]["fieldPath"]] for one in container["env"]}
        sources = {one["name"]: one.get("secret", {}).get("secretName") or one.get("persistentVolumeClaim", {}).get("claimName") for one in spec["volumes"]}
        mounts = {one["mountPath"]: self.site.volume(sources.get(one["name"]) or f"{one['name']}-{name}") for one in container["volumeMounts"]}
        return Container(self.site, container["command"] + container.get("args", []), env, mounts)

    def start(self, ordinal: int) -> None:
        """Each new pod has a new address."""
        pod = self.pods[ordinal] = self.create(self.template, f"{NAME}-{ordinal}", f"zone-{ordinal % 3}")
        self.site.publish({f"{NAME}-{ordinal}.{DOMAIN}": pod.address} | ({NAME: pod.address} if ordinal == 0 else {}))
        pod.start()

    def passes(self, pod: Container, probe: str) -> bool:
        [container] = self.template["containers"]
        request = container[probe]["httpGet"]
        [port] = (port["containerPort"] for port in container["ports"] if port["name"] == request["port"])
        return fetch(f"http://{pod.address}:{port}{request['path']}") is not None

    def await_ready(self) -> None:
        for ordinal, pod in self.pods.items():
            wait(f"pod {ordinal}", lambda: not pod.is_running() or all(self.passes(pod, f"{kind}Probe") for kind in ("startup", "liveness", "readiness")))
            assert pod.is_running(), pod.log()
        self.ready = [pod.address for pod in self.pods.values()]

    def delete(self, ordinal: int) -> None:
        pod = self.pods.pop(ordinal)
        self.ready = [address for address in self.ready if address != pod.address]
        if pod.is_running():
            assert pod.execute(self.template["containers"][0]["lifecycle"]["preStop"]["exec"]["command"]).returncode == 0
            pod.stop()
            pod.finish()

    def upgrade(self, *values: str) -> None:
        before, self.manifests = self.template, render(*self.values, *values)
        self.create(self.manifests[f"Job/{NAME}-drain"]["spec"]["template"]["spec"], "drain").start().finish()
        count = self.manifests[f"StatefulSet/{NAME}"]["spec"]["replicas"]
        for ordinal in range(count, len(self.pods)):
            # A kubelet starts the container of a drained pod again, and that must not join anew.
            self.pods[ordinal].finish(1)
            self.pods[ordinal].start().finish(2)
            self.delete(ordinal)
        for ordinal in range(len(self.pods), count):
            self.start(ordinal)
        self.await_ready()
        for ordinal in sorted(self.pods, reverse=True) if self.template != before else []:
            self.delete(ordinal)
            self.start(ordinal)
            self.await_ready()

    def await_members(self, count: int) -> None:
        def are_there() -> bool:
            status = json.loads(self.pods[0].execute(["ringraft", "status", "--json"]).stdout)
            zones = [node["zone"] for node in status["placing"]["nodes"] if node["replicas"] > 0]
            return [member["state"] for member in status["members"]] == ["active"] * count and zones == [f"zone-{at % 3}" for at in range(count)]

        wait(f"{count} members with replicas and zones", are_there)


def write(release: Release, acknowledged: list[str], errors: list[str], ends: threading.Event) -> None:
    """Writes through the ready pods, as through the Service."""
    for number in itertools.count():
        if ends.wait(0.01):
            return
        replies = ask(random.choice(release.ready), [release.login, f"SET key{number} {number}"])
        acknowledged.extend([f"key{number}"] if replies[1:2] == ["+OK"] else [])
        errors.extend(reply for reply in replies if reply.startswith("-"))


def check(site: Site) -> None:
    run("helm", "lint", "--strict", DEPLOY / "chart")
    render("secretName=own", "backup.enabled=false", "storage.className=fast", "pods=1", "founders=1")
    assert subprocess.run(["helm", "template", DEPLOY / "chart", "--set=pods=2"], capture_output=True).returncode != 0
    certificate(site.volume("certificate"), NAME)
    release = Release(site, "tls.secretName=certificate", "extraArgs={--balance-after=1s}")
    for ordinal in range(3):
        release.start(ordinal)
    release.await_ready()
    for slot in (4096, 8192, 12288):
        wait("a split", lambda: ask(release.ready[0], [release.login, f"RINGRAFT GROUP SPLIT {slot}"])[1:2] == ["+OK"])
    assert ask(release.ready[1], ["SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"], 26379)[2] == f"{NAME}-1.{DOMAIN}"

    acknowledged, errors, ends = [], [], threading.Event()
    writer = threading.Thread(target=write, args=(release, acknowledged, errors, ends), daemon=True)
    writer.start()
    for what, values in [("growth", ["pods=5"]), ("a rolling update", ["pods=5", "logFormat=text"]), ("a drain", ["pods=3"]), ("growth", ["pods=4"])]:
        release.upgrade(*values)
        release.await_members(len(release.pods))
        print(f"after {what}: {len(release.pods)} pods, {len(acknowledged):,} writes, {len(errors)} errors", flush=True)
    release.delete(0)
    release.start(4)
    release.await_ready()
    release.start(0)
    release.await_ready()
    release.await_members(5)
    print("a pod has joined while the first one was down", flush=True)
    release.upgrade("pods=4")
    ends.set()
    writer.join()
    assert not errors, errors

    # All pods go at once, and come back at new addresses, for clients with TLS only.
    for pod in release.pods.values():
        pod.stop("KILL")
    release.manifests = render(*release.values, "pods=4", "tls.only=true")
    for ordinal in release.pods:
        release.start(ordinal)
    release.await_ready()
    job = release.manifests[f"CronJob/{NAME}-backup"]["spec"]["jobTemplate"]["spec"]["template"]["spec"]
    release.create(job, "backup").start().finish()
    release.upgrade("pods=4")
    for first in range(0, len(acknowledged), 1000):
        keys = acknowledged[first : first + 1000]
        assert ask(release.ready[3], [release.login, f"EXISTS {' '.join(keys)}"])[1] == f":{len(keys)}"
